import { withQuery } from "../../app/api.js";
import { h } from "../../ui/dom.js";
import { filterBar, searchField, selectField, textField } from "../../ui/form.js";
import { byteRate, rate } from "../../ui/format.js";
import { card, pageHeader } from "../../ui/layout.js";
import { POLL_MS } from "../../ui/live.js";
import { pagedTable } from "../../ui/table.js";
import { tabs } from "../../ui/tabs.js";
import { loadSpaces, spaceField } from "../spaces.js";
import { groupsTab } from "./groups.js";
import { BACKLOG_COLUMNS, clientBadge, clientKey, clientsTable, identityColumns, NO_CLIENTS } from "./list.js";
import { refusalsTab } from "./refusals.js";

/** @typedef {import("../../app/page.js").Page} Page */
/** @typedef {import("../spaces.js").Space} Space */
/**
 * A ranking by the API, of all clients however many they are.
 * @typedef {object} Ranking
 * @property {string} label
 * @property {[string, string][]} orders
 * @property {import("../../ui/states.js").Empty} empty
 * @property {import("../../ui/table.js").Column<import("./list.js").Client>[]} columns
 */

/** @type {Ranking} */
const BUSIEST = {
  label: "Busiest clients",
  orders: [
    ["RECEIVED_MESSAGES", "Publishes"],
    ["RECEIVED_BYTES", "Bytes from client"],
    ["SENT_BYTES", "Bytes to client"],
  ],
  empty: { icon: "client", title: "No traffic", text: "Clients with traffic in the last seconds appear here, the busiest first." },
  columns: [
    { title: "Publishes", kind: "number", cell: ({ connection }) => rate(connection?.receivedMessagesPerSecond) },
    { title: "From client", kind: "number", cell: ({ connection }) => byteRate(connection?.receivedBytesPerSecond) },
    { title: "To client", kind: "number", cell: ({ connection }) => byteRate(connection?.sentBytesPerSecond) },
  ],
};
/** @type {Ranking} */
const SLOWEST = {
  label: "Slowest clients",
  orders: [
    ["BACKLOG_MESSAGES", "Backlog"],
    ["BACKLOG_AGE", "Oldest message"],
  ],
  empty: { icon: "ok", title: "No client is behind", text: "Clients with queued or unacknowledged messages appear here." },
  columns: [{ title: "State", kind: "status", cell: clientBadge }, ...BACKLOG_COLUMNS],
};
/** @type {[string, string][]} */
const STATES = [
  ["", "Any"],
  ["CONNECTED", "Connected"],
  ["OFFLINE", "Offline"],
];

/** @param {Page} page */
export async function clientsPage(page) {
  const spaces = await loadSpaces(page);
  return [
    pageHeader({ title: "Clients" }),
    tabs(page, [
      { id: "all", label: "All", render: (tab) => allTab(tab, spaces) },
      { id: "busiest", label: "Busiest", render: (tab) => rankingTab(tab, spaces, BUSIEST) },
      { id: "slowest", label: "Slowest", render: (tab) => rankingTab(tab, spaces, SLOWEST) },
      { id: "refused", label: "Refused", render: (tab) => refusalsTab(tab, spaces) },
      { id: "groups", label: "Groups", render: (tab) => groupsTab(tab, spaces) },
    ]),
  ];
}

/**
 * @param {Page} page
 * @param {Space[]} spaces
 */
function allTab(page, spaces) {
  const query = () => ({
    query: page.param("search").trim(),
    spaceId: page.param("space"),
    node: page.param("node").trim(),
    state: page.param("state"),
  });
  const empty = () => {
    const href = withQuery("#/clients", { tab: "refused", search: page.param("search") });
    return { ...NO_CLIENTS, action: h("a", { class: "button", href }, "Search the refused logins") };
  };
  const clients = clientsTable(page, query, { spaces, empty });
  const filters = filterBar(
    page,
    clients.reset,
    searchField(page, "search", "Client ID, user or device"),
    spaceField(page, spaces, "All"),
    textField({ name: "node", label: "Node", value: page.param("node"), attributes: { type: "search", placeholder: "Any" } }),
    selectField({ name: "state", label: "State", value: page.param("state"), options: STATES }),
  );
  return [filters, card({}, clients.element)];
}

/**
 * @param {Page} page
 * @param {Space[]} spaces
 * @param {Ranking} ranking
 */
function rankingTab(page, spaces, { label, orders, empty, columns }) {
  const order = () => (orders.find(([value]) => value === page.param("order")) ?? orders[0])?.[0];
  const clients = pagedTable(page, {
    label,
    every: POLL_MS,
    load: async () => {
      /** @type {import("./list.js").Clients} */
      const response = await page.get("/mainstay/v1/topClients", { spaceId: page.param("space"), order: order() });
      return { ...response, rows: response.clients };
    },
    key: clientKey,
    empty,
    columns: [...identityColumns(spaces), ...columns].map((column) => column && { ...column, sort: undefined }),
  });
  const orderField = selectField({ name: "order", label: "Order by", value: order(), options: orders });
  return [filterBar(page, clients.reset, orderField, spaceField(page, spaces, "All")), card({}, clients.element)];
}
