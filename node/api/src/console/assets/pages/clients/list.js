// The table of clients, and the cells that other pages share with it.

import { path, withQuery } from "../../app/api.js";
import { h } from "../../ui/dom.js";
import { count, duration, NONE, rate, words } from "../../ui/format.js";
import { badge, twoLines } from "../../ui/layout.js";
import { POLL_MS } from "../../ui/live.js";
import { amount } from "../../ui/sorting.js";
import { pagedTable, SORTABLE_ROWS } from "../../ui/table.js";
import { BROKER, DEVICE, href, REGISTRY } from "../resources/kinds.js";
import { spaceColumn } from "../spaces.js";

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
 * @property {string} [unacknowledgedAge]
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
 * @property {boolean} [slow]
 * @property {Queue} [queue]
 * @property {Connection} [connection]
 * @property {string} [expiresIn]
 */
/** @typedef {{clients?: Client[], nextPageToken?: string, missingNodes?: string[], orderedByName?: boolean}} Clients */
/** @typedef {import("../spaces.js").Space} Space */

/** @type {import("../../ui/states.js").Empty} */
export const NO_CLIENTS = {
  icon: "client",
  title: "No clients found",
  text: "A client is listed while it is connected or has a persistent session.",
};

/**
 * @param {Space[]} spaces Those that the list covers, if they are several.
 * @returns {(import("../../ui/table.js").Column<Client> | false)[]}
 */
export function identityColumns(spaces) {
  const minor = (/** @type {string | undefined} */ text) => text && h("span", { class: "minor" }, text);
  return [
    {
      title: "Client ID",
      sort: (client) => client.clientId,
      cell: (client) => twoLines(clientLink(client), minor(client.connection?.address)),
    },
    { title: "Login", sort: loginName, cell: (client) => twoLines(loginName(client), minor(words(client.principalKind))) },
    spaceColumn(spaces),
    { title: "Node", minor: true, sort: (client) => client.node, cell: (client) => client.node ?? NONE },
  ];
}

/** @type {import("../../ui/table.js").Column<Client>[]} */
export const BACKLOG_COLUMNS = [
  { title: "Backlog", kind: "number", sort: backlog, cell: (client) => (backlog(client) > 0 ? count(backlog(client)) : NONE) },
  { title: "Oldest", kind: "number", sort: (client) => amount(backlogAge(client)), cell: (client) => duration(backlogAge(client)) },
];

/**
 * @param {import("../../app/page.js").Page} page
 * @param {() => import("../../app/api.js").Query} filters Fields of `ListClientsRequest`.
 * @param {{spaces?: Space[], empty?: () => import("../../ui/states.js").Empty}} [options]
 */
export function clientsTable(page, filters, { spaces = [], empty } = {}) {
  return pagedTable(page, {
    label: "Clients",
    every: POLL_MS,
    load: async (pageToken, descending) => {
      /** @type {Clients} */
      const response = await page.get("/mainstay/v1/clients", {
        ...filters(),
        orderByName: true,
        descending,
        pageSize: SORTABLE_ROWS,
        pageToken,
      });
      return { ...response, rows: response.clients, isUnsorted: !response.orderedByName };
    },
    key: clientKey,
    sortedBy: "Login",
    apiSorts: true,
    empty: empty ?? NO_CLIENTS,
    columns: [
      ...identityColumns(spaces),
      { title: "State", kind: "status", sort: (client) => stateOf(client).rank, cell: clientBadge },
      {
        title: "Publishes",
        minor: true,
        kind: "number",
        sort: ({ connection }) => amount(connection?.receivedMessagesPerSecond),
        cell: ({ connection }) => (connection ? rate(connection.receivedMessagesPerSecond) : NONE),
      },
      ...BACKLOG_COLUMNS,
    ],
  });
}

/**
 * The messages that it has not acknowledged. Those in flight of a persistent session are also in its queue.
 * @param {Client} client
 */
export function backlog({ queue, connection }) {
  return Math.max(amount(queue?.messages), amount(connection?.inflightMessages)) + amount(connection?.pendingMessages);
}

/** @param {Client} client */
export function backlogAge({ queue, connection }) {
  return queue?.age ?? connection?.unacknowledgedAge;
}

/** @param {Client} client */
export function clientBadge(client) {
  const { text, tone } = stateOf(client);
  return badge(text, tone);
}

/**
 * @param {Client} client
 * @returns {{text: string, tone: import("../../ui/layout.js").Tone, rank: number}}
 */
function stateOf({ state, slow, queue }) {
  if (queue?.full) return { text: state === "CONNECTED" ? "Queue full" : "Offline, queue full", tone: "error", rank: 0 };
  if (slow) return { text: "Slow", tone: "warning", rank: 1 };
  return state === "CONNECTED" ? { text: "Connected", tone: "ok", rank: 2 } : { text: "Offline", tone: "neutral", rank: 3 };
}

/** @param {{principalId?: string, principalKind?: string, principalName?: string}} client */
export function loginName({ principalId, principalKind, principalName }) {
  return principalName || (principalKind === "user" ? "Anonymous user" : principalId);
}

/**
 * The page of the device, user, registry or broker that a client logs in as.
 * @param {{principalId?: string, principalKind?: string, spaceId?: string}} client
 * @param {string | undefined} spaceKind
 */
export function loginHref({ principalId, principalKind, spaceId }, spaceKind) {
  if (principalKind === "device") return href(DEVICE, principalId);
  const space = href(spaceKind === BROKER.noun ? BROKER : REGISTRY, spaceId);
  return principalKind === "user" ? space + path`/users/${principalId}` : space;
}

/** @param {{principalId?: string, clientId?: string}} client */
export function clientKey({ principalId = "", clientId = "" }) {
  return `${principalId}/${clientId}`;
}

/** @param {{principalId?: string, clientId?: string}} client */
export function clientHref({ principalId, clientId }) {
  return withQuery(path`#/clients/${principalId}`, { id: clientId });
}

/** @param {{principalId?: string, clientId?: string}} client */
export function clientLink(client) {
  return h("a", { class: "clamped", href: clientHref(client) }, client.clientId);
}

/** @param {boolean | undefined} isConnected */
export function connectionBadge(isConnected) {
  return isConnected ? badge("Connected", "ok") : badge("Offline");
}
