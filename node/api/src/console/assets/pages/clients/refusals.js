// The logins that the nodes have refused, including those of unknown users.

import { h } from "../../ui/dom.js";
import { filterBar, searchField } from "../../ui/form.js";
import { ago, capitalize, count, NONE, words } from "../../ui/format.js";
import { card, link, twoLines, withCode } from "../../ui/layout.js";
import { POLL_MS } from "../../ui/live.js";
import { amount, instant } from "../../ui/sorting.js";
import { pagedTable, SORTABLE_ROWS } from "../../ui/table.js";
import { findSpace, spaceColumn, spaceField } from "../spaces.js";
import { loginHref } from "./list.js";

/**
 * @typedef {object} Refusal
 * @property {string} [time]
 * @property {string} [firstTime]
 * @property {string} [count]
 * @property {string} [clientId]
 * @property {string} [userName]
 * @property {string} [address]
 * @property {string} [listener]
 * @property {string} [node]
 * @property {string} [reason]
 * @property {string} [cause]
 * @property {string} [principalId]
 * @property {string} [principalKind]
 * @property {string} [spaceId]
 * @property {string} [spaceName]
 */

/**
 * @param {import("../../app/page.js").Page} page
 * @param {import("../spaces.js").Space[]} spaces
 */
export function refusalsTab(page, spaces) {
  /** @param {Refusal} refusal */
  function login(refusal) {
    const name = h("span", { class: "clamped" }, refusal.userName || refusal.principalId || NONE);
    return refusal.principalId ? link(loginHref(refusal, findSpace(spaces, refusal.spaceId ?? "").kind), name) : name;
  }
  const list = pagedTable(page, {
    label: "Refused logins",
    every: POLL_MS,
    load: async () => {
      const query = { search: page.param("search").trim(), spaceId: page.param("space"), limit: SORTABLE_ROWS };
      /** @type {{refusals?: Refusal[], total?: string, missingNodes?: string[]}} */
      const response = await page.get("/mainstay/v1/refusals", query);
      return { ...response, rows: response.refusals };
    },
    key: (row) => [row.node, row.firstTime, row.clientId].join(" "),
    sortedBy: "-Last",
    empty: () =>
      page.param("search").trim()
        ? { icon: "search", title: "No refusal matches", text: "If the client still cannot connect, check its host and port." }
        : { icon: "ok", title: "No recent refusals", text: "A client appears here when a node refuses its login." },
    columns: [
      {
        title: "Client ID",
        sort: (row) => row.clientId,
        cell: (row) =>
          twoLines(
            h("span", { class: "clamped" }, row.clientId ?? NONE),
            [row.address, row.listener, row.node].filter(Boolean).join(" · "),
          ),
      },
      { title: "Username", sort: (row) => row.userName, cell: login },
      spaceColumn(spaces),
      {
        title: "Reason",
        sort: (row) => row.reason,
        cell: (row) => h("p", { class: "prose" }, row.cause ? withCode(capitalize(row.cause)) : words(row.reason)),
      },
      { title: "Attempts", kind: "number", sort: (row) => amount(row.count), cell: (row) => count(row.count) },
      { title: "Last", kind: "time", sort: (row) => instant(row.time), cell: (row) => ago(row.time) },
    ],
  });
  const filters = filterBar(
    page,
    list.reset,
    searchField(page, "search", "Client ID, username or address"),
    spaceField(page, spaces, "All"),
  );
  return [filters, card({}, list.element)];
}
