// Tables, and sorting and paging of the API's lists. On a phone each row becomes a block of labelled values.

import { button } from "./button.js";
import { h } from "./dom.js";
import { count, NONE } from "./format.js";
import { icon } from "./icons.js";
import { live } from "./live.js";
import { sorted } from "./sorting.js";
import { emptyState, missingNodesNotice } from "./states.js";

/** @typedef {import("./dom.js").Child} Child */
/** @typedef {import("./sorting.js").Order} Order */
/** @typedef {import("./states.js").Empty} Empty */
/**
 * @template Row
 * @typedef {object} Column
 * @property {string} title Of an `actions` column, it is for screen readers only.
 * @property {(row: Row) => Child} cell
 * @property {"number" | "time" | "status" | "actions"} [kind] Numbers and times sort the highest first.
 * @property {(row: Row) => import("./sorting.js").SortKey} [sort]
 * @property {string} [short] Its label on a phone, if not the title.
 * @property {boolean} [minor] A phone does not show it.
 */
/**
 * @template Row
 * @typedef {{label: string, columns: (Column<Row> | false)[], key: (row: Row) => string | undefined, empty: Empty | (() => Empty)}} TableOptions
 */
/**
 * `isUnsorted`: the API did not sort after all. `total` counts the rows of a list that the API cuts instead of paging it.
 * @template Row
 * @typedef {{rows: Row[] | undefined, nextPageToken?: string | undefined, missingNodes?: string[] | undefined, isUnsorted?: boolean, total?: string | undefined}} Rows
 */
/**
 * @template Row
 * @typedef {{load: (pageToken: string, descending: boolean) => Promise<Rows<Row>>, every?: number, sortedBy?: string, apiSorts?: boolean}} PagingOptions
 */
/** @typedef {{order: Order | undefined, titles: string[], change: (order: Order) => unknown}} Sorting */

/** The rows that are shown at once. */
export const PAGE_SIZE = 50;
/** What a sortable list requests at once. The browser can sort only a list that it has completely. */
export const SORTABLE_ROWS = 500;
/** A filtered list may return empty pages while it scans; this many are skipped before the user has to continue. */
const EMPTY_PAGES = 20;

/**
 * @template Row
 * @param {Row[] | undefined} rows
 * @param {TableOptions<Row>} options
 * @param {Sorting} [sorting]
 */
export function table(rows, { label, columns, key, empty }, sorting) {
  if (!rows?.length) return emptyState(typeof empty === "function" ? empty() : empty);
  const shown = columns.filter((column) => column !== false);
  const titles = shown.map((column) => columnTitle(column, sorting));
  const body = rows.map((row) => {
    const cells = shown.map((column) => {
      const content = column.cell(row);
      return h(
        "td",
        { class: classOf(column, content === NONE), "data-label": column.title, "data-short": column.short },
        h("div", {}, content),
      );
    });
    return h("tr", { "data-key": key(row) }, cells);
  });
  const element = h("table", { "aria-label": label }, h("thead", {}, h("tr", {}, titles)), h("tbody", {}, body));
  return h("div", { class: "table", "data-key": "table" }, element);
}

/**
 * `refresh` loads the current page again; `reset` returns to the first one, for when a filter has changed.
 * `sortedBy` is the title of the column that orders the rows until the user chooses another, which is the URL's `sort`.
 * With `apiSorts`, `load` orders by that column, so it stays sortable in a list of several responses.
 * @template Row
 * @param {import("../app/page.js").Page} page
 * @param {TableOptions<Row> & PagingOptions<Row>} options
 */
export function pagedTable(page, options) {
  /** Each page up to the current one: the token of its response, and its first row there. */
  let positions = [{ token: "", start: 0 }];
  const sortable = options.columns.filter((column) => column !== false).filter((column) => column.sort);

  async function load() {
    const trail = positions;
    let token = trail.at(-1)?.token ?? "";
    const descending = page.param("sort") === `-${options.sortedBy}`;
    let result = await options.load(token, descending);
    for (let skipped = 0; !result.rows?.length && result.nextPageToken && skipped < EMPTY_PAGES; skipped++) {
      result = await options.load((token = result.nextPageToken), descending);
    }
    return { ...result, token, trail, isComplete: !trail.at(-1)?.token && !result.nextPageToken };
  }

  /** @param {typeof positions} trail */
  function turnTo(trail) {
    positions = trail;
    return region.refresh();
  }
  const reset = () => turnTo([{ token: "", start: 0 }]);

  /** @param {Order} order */
  function change({ title, descending }) {
    page.setQuery({ sort: descending ? `-${title}` : title });
    return reset();
  }

  /** @param {Awaited<ReturnType<typeof load>>} result */
  function render({ rows = [], nextPageToken, missingNodes, isUnsorted, total, token, trail, isComplete }) {
    const titles = sortable
      .map(({ title }) => title)
      .filter((title) => isComplete || (options.apiSorts && !isUnsorted && title === options.sortedBy));
    const order = [page.param("sort"), options.sortedBy ?? ""].map(parseOrder).find(({ title }) => titles.includes(title));
    const key = isComplete && order && sortable.find(({ title }) => title === order.title)?.sort;
    const start = trail.at(-1)?.start ?? 0;
    const end = start + PAGE_SIZE;
    const visible = (key ? sorted(rows, key, order.descending) : rows).slice(start, end);
    const next = end < rows.length ? { token, start: end } : nextPageToken && { token: nextPageToken, start: 0 };
    const isPaged = trail.length > 1 || Boolean(next);
    const position = isComplete
      ? `${count(start + 1)}–${count(start + visible.length)} of ${rows.length < Number(total) ? "the latest " : ""}${count(rows.length)}`
      : [`Page ${trail.length}`, sortable.length > 0 && `. Narrow the list to ${SORTABLE_ROWS} rows to sort it by any column.`];
    const pager = h(
      "div",
      { class: "pager", "data-key": "pager" },
      h("span", { class: "muted" }, visible.length > 0 && position),
      button("Previous", () => turnTo(trail.slice(0, -1)), { disabled: trail.length === 1 }),
      button("Next", () => next && turnTo([...trail, next]), { disabled: !next }),
    );
    const empty = isPaged ? { title: "Nothing on this page" } : options.empty;
    return [missingNodesNotice(missingNodes), table(visible, { ...options, empty }, { order, titles, change }), isPaged && pager];
  }

  /** @type {import("./live.js").Live} */
  const region = live(page, { load, render, every: options.every ?? 0 });
  return { ...region, reset };
}

/**
 * @param {string} text
 * @returns {Order}
 */
function parseOrder(text) {
  return { title: text.replace(/^-/, ""), descending: text.startsWith("-") };
}

/**
 * @template Row
 * @param {Column<Row>} column
 * @param {Sorting | undefined} sorting
 */
function columnTitle(column, sorting) {
  const { title, kind } = column;
  const attributes = { scope: "col", class: classOf(column) };
  if (kind === "actions") return h("th", attributes, h("span", { class: "visually-hidden" }, title));
  if (!sorting?.titles.includes(title)) return h("th", attributes, title);
  const current = sorting.order?.title === title ? sorting.order : undefined;
  const descending = current ? !current.descending : kind === "number" || kind === "time";
  const arrow = icon(current ? (current.descending ? "down" : "up") : "sort");
  return h(
    "th",
    { ...attributes, "aria-sort": current && (current.descending ? "descending" : "ascending") },
    h("button", { type: "button", class: "sort", onclick: () => sorting.change({ title, descending }) }, title, arrow),
  );
}

/** @param {{kind?: string, minor?: boolean}} column */
function classOf({ kind, minor }, isBlank = false) {
  return [kind, (minor || isBlank) && "minor"].filter(Boolean).join(" ") || undefined;
}
