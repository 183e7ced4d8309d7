// Reads a selection of a stream page by page, and notes its gaps.

import { MAX_PAGE_SIZE } from "../../app/page.js";
import { plural } from "../../ui/format.js";
import { finding } from "../../ui/states.js";
import { streamPath } from "./model.js";

/** @typedef {import("../topics/message.js").Message & {offset: string}} StreamMessage */
/** @typedef {{from: string, until: string, filter: string, clientId: string}} Query `until` is a time or empty. */
/** @typedef {{missed: number, startDropped: boolean, restored: boolean}} Gaps */
/**
 * @typedef {object} Response
 * @property {{offset?: string, receivedAt?: string, message: import("../topics/message.js").Message}[]} [messages]
 * @property {string} [nextOffset]
 * @property {boolean} [hasMore]
 * @property {string} [missed]
 * @property {boolean} [startDropped]
 * @property {boolean} [restored]
 * @property {string} [since]
 */

/** These bound what one `read` costs the browser and the node, which scans up to 16 MiB for a page. */
const PART_MESSAGES = 5000;
const PART_PAGES = 15;

export class StreamPager {
  /** @type {StreamMessage[]} What `read` has collected, in the order of arrival. */
  messages = [];
  hasOlder = true;
  isReading = false;
  /** @type {Gaps} */
  gaps = { missed: 0, startDropped: false, restored: false };
  #page;
  #address;
  #query;
  #until;

  /**
   * @param {import("../../app/page.js").Page} page
   * @param {import("./model.js").Stream} stream
   * @param {Query} query
   */
  constructor(page, stream, query) {
    this.#page = page;
    this.#address = `${streamPath(stream)}/messages`;
    // Later pages replace a time with an offset, and times are not always in the order of offsets.
    this.#query = { ...query, since: "", before: query.until };
    this.#until = query.until;
  }

  /** Adds the newest messages that are not loaded yet. It can be repeated after a failure. */
  async read(wanted = PART_MESSAGES) {
    this.isReading = true;
    try {
      for (let pages = 0; pages < PART_PAGES && wanted > 0 && this.hasOlder; pages++) {
        const response = await this.get({ descending: true, until: this.#until, pageSize: Math.min(wanted, MAX_PAGE_SIZE) });
        this.messages = [...response.messages.reverse(), ...this.messages];
        this.hasOlder = response.hasMore;
        this.#until = `offset:${response.nextOffset}`;
        wanted -= response.messages.length;
      }
    } finally {
      this.isReading = false;
    }
  }

  /**
   * One page.
   * @param {{from?: string, until: string, descending?: boolean, pageSize: number}} range
   */
  async get(range) {
    /** @type {Response} */
    const response = await this.#page.get(this.#address, { ...this.#query, ...range });
    const { messages = [], nextOffset = "0", hasMore = false, missed = "0", startDropped = false, restored = false } = response;
    // A relative start would move from page to page.
    if (response.since) this.#query = { ...this.#query, from: response.since, since: response.since };
    this.gaps.missed += Number(missed);
    this.gaps.startDropped ||= startDropped;
    this.gaps.restored ||= restored;
    const rows = messages.map(({ offset = "0", receivedAt, message }) => ({ ...message, offset, receivedAt: receivedAt ?? message.time }));
    return { messages: rows, nextOffset, hasMore };
  }
}

/** @param {Gaps} gaps */
export function gapFindings({ missed, startDropped, restored }) {
  // The API counts a dropped start as one message.
  const lost = `${startDropped ? "At least " : ""}${plural(missed, "message")} left the stream before being read.`;
  return [
    missed > 0 && finding("warning", startDropped ? "The start of this range is missing." : "There is a gap.", lost),
    restored && finding("warning", "The cluster was restored within this range.", "Messages from after the backup may be missing."),
  ];
}
