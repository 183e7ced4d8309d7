// Collects the messages of a range of a stream. The API reads only forwards, and its pages may be short or empty.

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

/** Bounds what one `read` costs the node and the browser. */
const PAGES_PER_READ = 5;

export class StreamReader {
  /** @type {StreamMessage[]} The oldest first. */
  messages = [];
  hasMore = true;
  missed = 0;
  isReading = false;
  #page;
  #address;
  #query;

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

  /** Continues where the last call has ended or failed. */
  async read() {
    this.isReading = true;
    try {
      for (let pages = 0; this.hasMore && pages < PAGES_PER_READ; pages++) {
        /** @type {Response} */
        const { messages = [], nextOffset = "0", hasMore = false, missed = "0" } = await this.#page.get(this.#address, this.#query);
        this.messages.push(...messages.map(({ offset = "0", message }) => ({ ...message, offset })));
        this.#query.from = `offset:${nextOffset}`;
        this.hasMore = hasMore;
        this.missed += Number(missed);
      }
    } finally {
      this.isReading = false;
    }
  }
}
