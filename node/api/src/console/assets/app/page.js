// One visit of a route. Its requests and polling end when the user navigates away.

import { get } from "./api.js";

export const MAX_PAGE_SIZE = 1000;

export class Page {
  /**
   * @param {Record<string, string>} params The `:name` segments of the route.
   * @param {URLSearchParams} query
   * @param {AbortSignal} signal
   */
  constructor(params, query, signal) {
    this.params = params;
    this.query = query;
    this.signal = signal;
  }

  /**
   * A segment of the route or a parameter of the query; empty if absent.
   * @param {string} name
   */
  param(name) {
    return this.params[name] ?? this.query.get(name) ?? "";
  }

  /**
   * Changes the query in the address bar without rendering the page again. An empty value removes the parameter.
   * @param {Record<string, string>} changes
   */
  setQuery(changes) {
    if (this.signal.aborted) return;
    for (const [name, value] of Object.entries(changes)) {
      if (value) this.query.set(name, value);
      else this.query.delete(name);
    }
    const [route] = location.hash.split("?");
    history.replaceState(null, "", `${route || "#/"}${this.query.size > 0 ? "?" : ""}${this.query.toString()}`);
  }

  /**
   * @template T
   * @param {string} address
   * @param {import("./api.js").Query} [query]
   * @returns {Promise<T>}
   */
  get(address, query) {
    return get(address, query, this.signal);
  }

  /**
   * All pages of a list.
   * @template Row
   * @param {string} address
   * @param {string} field The rows of a response.
   * @param {import("./api.js").Query} [query]
   * @returns {Promise<Row[]>}
   */
  async getAll(address, field, query) {
    const rows = [];
    let pageToken = "";
    do {
      /** @type {Record<string, Row[]> & {nextPageToken?: string}} */
      const response = await this.get(address, { ...query, pageSize: MAX_PAGE_SIZE, pageToken });
      rows.push(...(response[field] ?? []));
      pageToken = response.nextPageToken ?? "";
    } while (pageToken);
    return rows;
  }

  /**
   * A part of this page that also ends with `signal`, such as a tab.
   * @param {AbortSignal} signal
   */
  part(signal) {
    return new Page(this.params, this.query, AbortSignal.any([this.signal, signal]));
  }

  /**
   * Waits for the time, and then until the browser tab is visible. False if the page has ended.
   * @param {number} milliseconds
   */
  async wait(milliseconds) {
    await new Promise((resolve) => setTimeout(resolve, milliseconds));
    while (document.hidden && !this.signal.aborted) {
      await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
    }
    return !this.signal.aborted;
  }
}
