// The table of clients, and the cells that other pages share with it.

import { path, withQuery } from "../../app/api.js";
import { h } from "../../ui/dom.js";
import { count, NONE, rate, words } from "../../ui/format.js";
import { badge, twoLines } from "../../ui/layout.js";
import { POLL_MS } from "../../ui/live.js";
import { PAGE_SIZE, pagedTable } from "../../ui/table.js";

/**
 * @typedef {object} Connection
 * @property {string} [address]
 * @property {string} [protocol]
 * @property {string} [listener]
 * @property {string} [credential]
 * @property {number} [keepAliveSeconds]
 * @property {string} [connectedAt]
 * @property {number} [receivedMessagesPerSecond]
 * @property {number} [receivedBytesPerSecond]
 * @property {number} [sentBytesPerSecond]
 * @property {string} [inflightMessages]
 * @property {string} [pendingMessages]
 */
/** @typedef {{messages?: string, bytes?: string, age?: string, ageIsMinimum?: boolean, full?: boolean, maxMessages?: string, maxBytes?: string}} Queue */
/**
 * @typedef {object} Client
 * @property {string} spaceId
 * @property {string} [spaceName]
 * @property {string} principalId
 * @property {string} [principalKind]
 * @property {string} [principalName]
 * @property {string} clientId
 * @property {"CONNECTED" | "OFFLINE"} [state]
 * @property {string} [node]
 * @property {boolean} [persistent]
 * @property {Queue} [queue]
 * @property {Connection} [connection]
 * @property {string} [expiresIn]
 */
/** @typedef {{clients?: Client[], nextPageToken?: string, missingNodes?: string[]}} Clients */

/** @type {import("../../ui/table.js").Column<Client>[]} */
export const IDENTITY_COLUMNS = [
  { title: "Client ID", cell: (client) => twoLines(clientLink(client), client.connection?.address) },
  { title: "Login", cell: (client) => twoLines(client.principalName || client.principalId, words(client.principalKind)) },
  { title: "Registry or broker", cell: (client) => client.spaceName || client.spaceId },
  { title: "Node", cell: (client) => client.node ?? NONE },
];

/**
 * @param {import("../../app/page.js").Page} page
 * @param {() => import("../../app/api.js").Query} filters Fields of `ListClientsRequest`.
 */
export function clientsTable(page, filters) {
  return pagedTable(page, {
    label: "Clients",
    every: POLL_MS,
    load: async (pageToken) => {
      /** @type {Clients} */
      const response = await page.get("/mainstay/v1/clients", { ...filters(), pageSize: PAGE_SIZE, pageToken });
      return { ...response, rows: response.clients };
    },
    key: clientKey,
    empty: { icon: "client", title: "No clients found", text: "A client is listed while it is connected or has a persistent session." },
    columns: [
      ...IDENTITY_COLUMNS,
      { title: "State", cell: (client) => connectionBadge(client.state === "CONNECTED") },
      { title: "Publishes", kind: "number", cell: ({ connection }) => (connection ? rate(connection.receivedMessagesPerSecond) : NONE) },
      {
        title: "Queued",
        kind: "number",
        cell: ({ queue }) => (queue ? [queue.full && badge("Full", "error"), " ", count(queue.messages)] : NONE),
      },
    ],
  });
}

/** @param {{principalId?: string, clientId?: string}} client */
export function clientKey({ principalId = "", clientId = "" }) {
  return `${principalId}/${clientId}`;
}

/** @param {{principalId?: string, clientId?: string}} client */
export function clientLink({ principalId, clientId }) {
  return h("a", { class: "clamped", href: withQuery(path`#/clients/${principalId}`, { id: clientId }) }, clientId);
}

/** @param {boolean | undefined} isConnected */
export function connectionBadge(isConnected) {
  return isConnected ? badge("Connected", "ok") : badge("Offline");
}
