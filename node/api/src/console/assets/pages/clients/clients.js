import { filterBar, selectField, textField } from "../../ui/form.js";
import { byteRate, rate } from "../../ui/format.js";
import { card, pageHeader } from "../../ui/layout.js";
import { POLL_MS } from "../../ui/live.js";
import { pagedTable } from "../../ui/table.js";
import { tabs } from "../../ui/tabs.js";
import { loadSpaces, spaceField } from "../spaces.js";
import { groupsTab } from "./groups.js";
import { clientKey, clientsTable, IDENTITY_COLUMNS } from "./list.js";

/** @typedef {import("../../app/page.js").Page} Page */

/** @param {Page} page */
export function clientsPage(page) {
  return [
    pageHeader({ title: "Clients" }),
    tabs(page, [
      { id: "all", label: "All", render: allTab },
      { id: "busiest", label: "Busiest", render: busiestTab },
      { id: "groups", label: "Groups", render: groupsTab },
    ]),
  ];
}

/** @param {Page} page */
async function allTab(page) {
  const spaces = await loadSpaces(page);
  const clients = clientsTable(page, () => ({
    search: page.param("search"),
    spaceId: page.param("space"),
    principalId: page.param("principal").trim(),
    node: page.param("node").trim(),
    state: page.param("state"),
  }));
  const text = (/** @type {string} */ name, /** @type {string} */ label, /** @type {string} */ placeholder) =>
    textField({ name, label, value: page.param(name), attributes: { type: "search", placeholder } });
  const filters = filterBar(
    page,
    clients.reset,
    text("search", "Client ID", "Contains"),
    spaceField(page, spaces, "All"),
    text("principal", "Device or user ID", "Any"),
    text("node", "Node", "Any"),
    selectField({
      name: "state",
      label: "State",
      value: page.param("state"),
      options: [
        ["", "Any"],
        ["CONNECTED", "Connected"],
        ["OFFLINE", "Offline"],
      ],
    }),
  );
  return [filters, card({}, clients.element)];
}

/** @param {Page} page */
async function busiestTab(page) {
  const spaces = await loadSpaces(page);
  const clients = pagedTable(page, {
    label: "Busiest clients",
    every: POLL_MS,
    load: async () => {
      /** @type {import("./list.js").Clients} */
      const response = await page.get("/mainstay/v1/topClients", { spaceId: page.param("space"), order: page.param("order") });
      return { ...response, rows: response.clients };
    },
    key: clientKey,
    empty: { icon: "client", title: "No traffic", text: "Clients with traffic in the last seconds appear here, the busiest first." },
    columns: [
      ...IDENTITY_COLUMNS,
      { title: "Publishes", kind: "number", cell: ({ connection }) => rate(connection?.receivedMessagesPerSecond) },
      { title: "From client", kind: "number", cell: ({ connection }) => byteRate(connection?.receivedBytesPerSecond) },
      { title: "To client", kind: "number", cell: ({ connection }) => byteRate(connection?.sentBytesPerSecond) },
    ],
  });
  const order = selectField({
    name: "order",
    label: "Order by",
    value: page.param("order"),
    options: [
      ["", "Publishes"],
      ["RECEIVED_BYTES", "Bytes from client"],
      ["SENT_BYTES", "Bytes to client"],
    ],
  });
  return [filterBar(page, clients.reset, spaceField(page, spaces, "All"), order), card({}, clients.element)];
}
