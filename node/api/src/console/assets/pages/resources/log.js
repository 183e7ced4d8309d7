// The connection log of a registry, broker or device.

import { path } from "../../app/api.js";
import { filterBar, searchField, selectField } from "../../ui/form.js";
import { dateTime, words } from "../../ui/format.js";
import { badge, card, code } from "../../ui/layout.js";
import { POLL_MS } from "../../ui/live.js";
import { PAGE_SIZE, pagedTable } from "../../ui/table.js";

/** @typedef {{time: string, level?: string, node?: string, message?: string}} LogLine */

/** @type {Record<string, import("../../ui/layout.js").Tone>} */
const TONES = { WARN: "warning", ERROR: "error" };
/** @type {[string, string][]} */
const LEVELS = [
  ["", "All"],
  ["WARN,ERROR", "Warnings and errors"],
  ["ERROR", "Errors"],
];

/**
 * @param {import("../../app/page.js").Page} page
 * @param {import("./kinds.js").Kind} kind
 * @param {string} id
 */
export function logCard(page, kind, id) {
  const logins = kind.noun === "device" ? "this device" : `the ${kind.noun}’s own login and its users`;
  const list = pagedTable(page, {
    label: "Connection log",
    every: POLL_MS,
    load: async (pageToken) => {
      const filters = { filter: page.param("text"), levels: page.param("levels").split(",") };
      /** @type {{lines?: LogLine[], nextPageToken?: string, missingNodes?: string[]}} */
      const response = await page.get(path`/mainstay/v1/logs/${id}`, { ...filters, newestFirst: true, limit: PAGE_SIZE, pageToken });
      return { ...response, rows: response.lines };
    },
    key: (line) => line.time,
    empty: () =>
      page.param("text") || page.param("levels") ? { icon: "search", title: "No line matches" } : { title: "Nothing is logged" },
    columns: [
      { title: "Time", kind: "time", cell: (line) => dateTime(line.time) },
      { title: "Level", kind: "status", cell: (line) => badge(words(line.level), TONES[line.level ?? ""]) },
      { title: "Node", minor: true, cell: (line) => line.node },
      { title: "Message", cell: (line) => code(line.message) },
    ],
  });
  const level = selectField({ name: "levels", label: "Level", value: page.param("levels"), options: LEVELS });
  return [
    filterBar(page, list.reset, searchField(page, "text", "Client ID, user or address"), level),
    card({ title: "Connection log", description: `Connects, disconnects and refusals of ${logins}, newest first.` }, list.element),
  ];
}
