// Tables, and paging through the API's lists. On a phone each row becomes a block of labelled values.

import { button } from "./button.js";
import { h } from "./dom.js";
import { live } from "./live.js";
import { emptyState, missingNodesNotice } from "./states.js";

/** @typedef {import("./dom.js").Child} Child */
/** @typedef {import("./states.js").Empty} Empty */
/**
 * The title of an `actions` column is for screen readers only.
 * @template Row
 * @typedef {{title: string, cell: (row: Row) => Child, kind?: "number" | "actions"}} Column
 */
/**
 * @template Row
 * @typedef {{label: string, columns: (Column<Row> | false)[], key: (row: Row) => string | undefined, empty: Empty | (() => Empty)}} TableOptions
 */
/**
 * @template Row
 * @typedef {{rows: Row[] | undefined, nextPageToken?: string | undefined, missingNodes?: string[] | undefined}} Rows
 */

export const PAGE_SIZE = 50;
/** A filtered list may return empty pages while it scans; this many are skipped before the user has to continue. */
const EMPTY_PAGES = 20;

/**
 * @template Row
 * @param {Row[] | undefined} rows
 * @param {TableOptions<Row>} options
 */
export function table(rows, { label, columns, key, empty }) {
  if (!rows?.length) return emptyState(typeof empty === "function" ? empty() : empty);
  const shown = columns.filter((column) => column !== false);
  const titles = shown.map(({ title, kind }) =>
    h("th", { scope: "col", class: kind }, kind === "actions" ? h("span", { class: "visually-hidden" }, title) : title),
  );
  const body = rows.map((row) => {
    const cells = shown.map(({ title, kind, cell }) => h("td", { class: kind, "data-label": title }, h("div", {}, cell(row))));
    return h("tr", { "data-key": key(row) }, cells);
  });
  const element = h("table", { "aria-label": label }, h("thead", {}, h("tr", {}, titles)), h("tbody", {}, body));
  return h("div", { class: "table", "data-key": "table" }, element);
}

/**
 * `refresh` loads the current page again; `reset` returns to the first one, for when a filter has changed.
 * @template Row
 * @param {import("../app/page.js").Page} page
 * @param {TableOptions<Row> & {load: (pageToken: string) => Promise<Rows<Row>>, every?: number}} options
 */
export function pagedTable(page, options) {
  /** The token of each page up to the current one. */
  let tokens = [""];

  async function load() {
    const trail = tokens;
    let result = await options.load(trail.at(-1) ?? "");
    for (let skipped = 0; !result.rows?.length && result.nextPageToken && skipped < EMPTY_PAGES; skipped++) {
      result = await options.load(result.nextPageToken);
    }
    return { ...result, trail };
  }

  /** @param {string[]} trail */
  function turnTo(trail) {
    tokens = trail;
    return region.refresh();
  }

  /** @param {Awaited<ReturnType<typeof load>>} result */
  function render({ rows, nextPageToken = "", missingNodes, trail }) {
    const isPaged = trail.length > 1 || nextPageToken !== "";
    const pager = h(
      "div",
      { class: "pager", "data-key": "pager" },
      h("span", { class: "muted" }, `Page ${trail.length}`),
      button("Previous", () => turnTo(trail.slice(0, -1)), { disabled: trail.length === 1 }),
      button("Next", () => turnTo([...trail, nextPageToken]), { disabled: !nextPageToken }),
    );
    const empty = isPaged ? { title: "Nothing on this page" } : options.empty;
    return [missingNodesNotice(missingNodes), table(rows, { ...options, empty }), isPaged && pager];
  }

  /** @type {import("./live.js").Live} */
  const region = live(page, { load, render, every: options.every ?? 0 });
  return { ...region, reset: () => turnTo([""]) };
}
