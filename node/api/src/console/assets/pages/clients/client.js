// One client: its connection, session, subscriptions, queue and last disconnects.

import { path, send, withQuery } from "../../app/api.js";
import { navigate } from "../../app/router.js";
import { can } from "../../app/session.js";
import { button, copyable } from "../../ui/button.js";
import { confirmDialog } from "../../ui/dialog.js";
import { h, patch } from "../../ui/dom.js";
import { ago, byteRate, bytes, compact, count, duration, NONE, plural, words } from "../../ui/format.js";
import { icon } from "../../ui/icons.js";
import { badge, card, code, columns, facts, link, pageHeader } from "../../ui/layout.js";
import { live, POLL_MS } from "../../ui/live.js";
import { emptyState, finding, missingNodesNotice } from "../../ui/states.js";
import { PAGE_SIZE, pagedTable, table } from "../../ui/table.js";
import { tabs } from "../../ui/tabs.js";
import { toast } from "../../ui/toast.js";
import { findSpace, loadSpaces, spaceNoun, spaceTitle } from "../spaces.js";
import { historyHref } from "../streams/model.js";
import { messageColumns, showMessage } from "../topics/message.js";
import { diagnosisCard } from "./diagnosis.js";
import { backlog, backlogAge, clientBadge, loginHref, loginName } from "./list.js";

/** @typedef {import("../../app/page.js").Page} Page */
/** @typedef {import("./list.js").Client} Client */
/**
 * @typedef {object} Details
 * @property {Client} client
 * @property {{filter: string, qos?: number}[]} [subscriptions]
 * @property {string} [subscriptionCount]
 * @property {{time?: string, reason?: string, address?: string, node?: string}[]} [disconnects]
 * @property {string[]} [missingNodes]
 */

/** @param {Page} page */
export async function clientPage(page) {
  const spaces = await loadSpaces(page);
  const [principalId, clientId] = [page.param("principal"), page.param("id")];
  const address = path`/mainstay/v1/clients/${principalId}`;
  // One request fills the header and the first tab.
  const [status, actions, diagnosis] = [h("span"), h("div", { class: "actions" }), h("div")];
  /** @type {import("../../ui/live.js").Live} */
  const details = live(page, {
    load: () => page.get(address, { clientId }),
    render: (/** @type {Details} */ { client, subscriptions, subscriptionCount, disconnects, missingNodes }) => {
      const space = findSpace(spaces, client.spaceId, client.spaceName);
      patch(status, clientBadge(client));
      const history =
        can("readPayloads") &&
        h("a", { class: "button", href: historyHref({ space: space.id, client: clientId }) }, icon("history"), "Message history");
      patch(actions, history, can("change") && [disconnectButton(client, details.refresh), deleteButton(client)]);
      if (!diagnosis.hasChildNodes() && ["device", "user"].includes(client.principalKind ?? "")) {
        diagnosis.append(
          diagnosisCard(page, {
            id: principalId,
            kind: client.principalKind ?? "",
            href: loginHref(client, space.kind),
            spaceId: space.id,
            clientId,
          }),
        );
      }
      return [
        missingNodesNotice(missingNodes),
        backlogFinding(client),
        columns(connectionCard(client), sessionCard(client, space)),
        columns(subscriptionsCard(subscriptions ?? [], subscriptionCount), disconnectsCard(disconnects)),
      ];
    },
    every: POLL_MS,
  });
  return [
    pageHeader({ title: clientId || "Client", parents: [["Clients", "#/clients"]], status, actions }),
    tabs(page, [
      { id: "details", label: "Details", render: () => [details.element, diagnosis] },
      { id: "queue", label: "Queue", render: (tab) => queueCard(tab, address, clientId) },
    ]),
  ];
}

/** @param {Client} client */
function backlogFinding(client) {
  const age = backlogAge(client);
  const waiting = `It has not acknowledged ${plural(backlog(client), "message")}${age ? `; the oldest has waited ${duration(age)}` : ""}.`;
  const advice =
    client.state === "CONNECTED"
      ? "Check that the application reads and acknowledges them, narrow its subscriptions, or share them in a group."
      : "Reconnect the client, or delete its session.";
  if (client.queue?.full) return finding("error", "Its queue is full.", `${waiting} ${advice}`);
  return client.slow && finding("warning", "It is a slow consumer.", `${waiting} ${advice}`);
}

/** @param {Client} client */
function connectionCard({ connection, node, state }) {
  if (!connection) {
    const title = state === "CONNECTED" ? "Its node did not respond" : "Not connected";
    return card({ title: "Connection" }, emptyState({ icon: "client", title }));
  }
  const rows = facts([
    ["Connected", ago(connection.connectedAt)],
    ["Node", `${node ?? ""}, listener ${connection.listener ?? ""}`],
    ["Address", connection.address],
    ["Protocol", `MQTT ${connection.protocol ?? ""}`],
    ["Credential", connection.credential],
    ["Keep-alive", connection.keepAliveSeconds ? `${count(connection.keepAliveSeconds)} s` : "Disabled"],
    ["From client", `${compact(connection.receivedMessagesPerSecond)} messages/s, ${byteRate(connection.receivedBytesPerSecond)}`],
    ["To client", byteRate(connection.sentBytesPerSecond)],
    ["Deliveries", `${count(connection.inflightMessages)} in flight, ${count(connection.pendingMessages)} pending`],
  ]);
  return card({ title: "Connection" }, rows);
}

/**
 * @param {Client} client
 * @param {import("../spaces.js").Space} space
 */
function sessionCard(client, space) {
  const { principalId, principalKind, persistent, expiresIn, queue } = client;
  const rows = facts([
    ["Login", [link(loginHref(client, space.kind), loginName(client)), ` (${principalKind ?? ""})`]],
    [`${words(principalKind)} ID`, copyable(principalId, "Copy ID")],
    [spaceNoun([space]), link(withQuery("#/clients", { space: space.id }), spaceTitle(space))],
    ["Persistent", persistent ? "Yes" : "No"],
    expiresIn !== undefined && ["Expires in", duration(expiresIn)],
    queue && ["Queued messages", [`${count(queue.messages)} of ${count(queue.maxMessages)} `, queue.full && badge("Full", "error")]],
    queue && ["Queue size", `${bytes(queue.bytes)} of ${bytes(queue.maxBytes)}`],
    queue?.age !== undefined && ["Oldest message", `${queue.ageIsMinimum ? "At least " : ""}${duration(queue.age)}`],
  ]);
  return card({ title: "Session" }, rows);
}

/**
 * @param {NonNullable<Details["subscriptions"]>} subscriptions
 * @param {string | undefined} total
 */
function subscriptionsCard(subscriptions, total) {
  const list = table(subscriptions, {
    label: "Subscriptions",
    key: (subscription) => subscription.filter,
    empty: { icon: "topic", title: "No subscriptions" },
    columns: [
      { title: "Filter", cell: (subscription) => code(subscription.filter) },
      { title: "QoS", kind: "number", cell: (subscription) => subscription.qos ?? 0 },
    ],
  });
  const description = subscriptions.length < Number(total) && `The first ${count(subscriptions.length)} of ${count(total)}.`;
  return card({ title: "Subscriptions", description }, list);
}

/** @param {Details["disconnects"]} disconnects */
function disconnectsCard(disconnects) {
  const list = table(disconnects, {
    label: "Last disconnects",
    key: (disconnect) => disconnect.time,
    empty: { icon: "ok", title: "No recent disconnects" },
    columns: [
      { title: "Reason", cell: (disconnect) => code(disconnect.reason) },
      { title: "When", kind: "time", cell: (disconnect) => ago(disconnect.time) },
      { title: "Address", cell: (disconnect) => disconnect.address ?? NONE },
      { title: "Node", cell: (disconnect) => disconnect.node ?? NONE },
    ],
  });
  return card({ title: "Last disconnects" }, list);
}

/**
 * It does not poll, because each read of payloads is a line in the audit log.
 * @param {Page} page
 * @param {string} address
 * @param {string} clientId
 */
function queueCard(page, address, clientId) {
  const withPayloads = can("readPayloads");
  const messages = pagedTable(page, {
    label: "Queued messages",
    load: async (pageToken) => {
      /** @type {import("../topics/message.js").Messages} */
      const response = await page.get(`${address}/queue`, { clientId, withPayloads, pageSize: PAGE_SIZE, pageToken });
      return { ...response, rows: response.messages };
    },
    key: () => undefined,
    empty: { title: "The queue is empty", text: "A persistent session queues QoS 1 and 2 messages until the client acknowledges them." },
    columns: [...messageColumns(withPayloads && showMessage), { title: "Queued", kind: "number", cell: (message) => ago(message.time) }],
  });
  return card({ title: "Queued messages", description: "Oldest first.", actions: button("Refresh", messages.reset) }, messages.element);
}

/**
 * @param {Client} client
 * @param {() => Promise<void>} refresh
 */
function disconnectButton({ principalId, clientId, state }, refresh) {
  const ask = () =>
    confirmDialog({
      title: "Disconnect this client?",
      text: [code(clientId), " loses its connection, and its will is published. A persistent session stays, and the client may reconnect."],
      action: "Disconnect",
      submit: async () => {
        /** @type {{wasConnected?: boolean}} */
        const { wasConnected } = await send("POST", path`/mainstay/v1/clients/${principalId}:disconnect`, { clientId });
        toast(wasConnected ? "Client disconnected" : "The client was already offline");
        await refresh();
      },
    });
  return button("Disconnect", ask, { disabled: state !== "CONNECTED" });
}

/** @param {Client} client */
function deleteButton({ principalId, clientId, state, persistent, queue }) {
  const ask = () =>
    confirmDialog({
      title: "Delete this session?",
      text: [
        code(clientId),
        ` loses its connection, its subscriptions and ${plural(queue?.messages, "queued message")}. This cannot be undone.`,
      ],
      action: "Delete session",
      submit: async () => {
        await send("POST", path`/mainstay/v1/clients/${principalId}:deleteSession`, { clientId });
        toast("Session deleted");
        navigate("#/clients");
      },
    });
  return button("Delete session", ask, { kind: "danger", disabled: state !== "CONNECTED" && !persistent });
}
