// Collects the messages of a range of a stream, from its end backwards. The API reads only forwards, so each part is found by skipping.

import { MAX_PAGE_SIZE } from "../../app/page.js";
import { streamPath } from "./model.js";

/** @typedef {import("../topics/message.js").Message & {offset: string}} StreamMessage */
/**
 * @typedef {object} Response
 * @property {{offset?: string, message: import("../topics/message.js").Message}[]} [messages]
 * @property {string} [nextOffset]
 * @property {boolean} [hasMore]
 * @property {string} [missed]
 */

/** These bound what one `read` costs the node and the browser. */
const PAGES_PER_PART = 5;
const EMPTY_PARTS = 3;

export class StreamReader {
  /** @type {StreamMessage[]} The oldest first. */
  messages = [];
  hasOlder = true;
  missed = 0;
  isReading = false;
  #page;
  #address;
  #query;
  /** @type {{start: number, end: number} | undefined} The offsets that are not loaded yet. */
  #rest;

  /**
   * @param {import("../../app/page.js").Page} page
   * @param {import("./model.js").Stream} stream
   * @param {{from: string, until: string, filter: string, clientId: string}} query
   */
  constructor(page, stream, query) {
    this.#page = page;
    this.#address = `${streamPath(stream)}/messages`;
    this.#query = { ...query, pageSize: MAX_PAGE_SIZE };
  }

  /** Adds the newest part that has messages and is not loaded yet. It can be repeated after a failure. */
  async read() {
    this.isReading = true;
    try {
      const before = this.messages.length;
      for (let parts = 0; parts < EMPTY_PARTS && this.hasOlder && this.messages.length === before; parts++) {
        const { from, until } = this.#query;
        const range = this.#rest ?? { start: await this.#offsetOf(from), end: await this.#offsetOf(until || "latest") };
        // Nodes' clocks differ, so messages from before a time may follow its offset.
        await this.#readEnd(range, (!this.#rest && until) || `offset:${range.end}`);
      }
    } finally {
      this.isReading = false;
    }
  }

  /**
   * @param {{start: number, end: number}} range
   * @param {string} until
   */
  async #readEnd({ start, end }, until) {
    const partFrom = (/** @type {number} */ first) => ({ first, messages: /** @type {StreamMessage[]} */ ([]), missed: 0 });
    let part = partFrom(start);
    for (let from = start; ;) {
      const response = await this.#get({ ...this.#query, from: `offset:${from}`, until });
      part.messages.push(...response.messages);
      part.missed += response.missed;
      if (!response.hasMore) break;
      // The offsets that a page covers depend on the filters and the payloads.
      const width = PAGES_PER_PART * (response.next - from);
      from = response.next;
      if (end - width > from) end = await this.#endOfUsed(from, end);
      if (end - width > from) part = partFrom((from = end - width));
    }
    this.messages = [...part.messages, ...this.messages];
    this.missed += part.missed;
    this.hasOlder = part.first > start;
    this.#rest = { start, end: part.first };
  }

  /** @param {string} position */
  async #offsetOf(position) {
    return (await this.#get({ from: position, until: "offset:0" })).next;
  }

  /**
   * The offset after the last message below `high`. That is `high`, unless a restore has left the offsets before it unused.
   * @param {number} low
   * @param {number} high
   */
  async #endOfUsed(low, high) {
    for (let probe = high - 1; low < high; probe = Math.floor((low + high) / 2)) {
      const [found] = (await this.#get({ from: `offset:${probe}`, until: `offset:${high}`, pageSize: 1 })).messages;
      if (found) low = Number(found.offset) + 1;
      else high = probe;
    }
    return high;
  }

  /** @param {import("../../app/api.js").Query} query */
  async #get(query) {
    /** @type {Response} */
    const { messages = [], nextOffset = "0", hasMore = false, missed = "0" } = await this.#page.get(this.#address, query);
    return {
      messages: messages.map(({ offset = "0", message }) => ({ ...message, offset })),
      next: Number(nextOffset),
      hasMore,
      missed: Number(missed),
    };
  }
}
