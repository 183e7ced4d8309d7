// A message as a row of a table, and in a dialog.

import { button } from "../../ui/button.js";
import { dialog } from "../../ui/dialog.js";
import { h } from "../../ui/dom.js";
import { bytes, dateTime, duration } from "../../ui/format.js";
import { code, facts, link, twoLines } from "../../ui/layout.js";
import { payloadPreview, payloadView } from "../../ui/payload.js";
import { DEVICE, href } from "../resources/kinds.js";

/**
 * @typedef {object} Message
 * @property {string} topic
 * @property {string} [payload]
 * @property {string} [payloadBytes]
 * @property {number} [qos]
 * @property {string} [time]
 * @property {string} [contentType]
 * @property {{name?: string, value?: string}[]} [userProperties]
 * @property {string} [expiresIn]
 * @property {string} [username] The publisher of a live or stream message, like the next two.
 * @property {string} [deviceId]
 * @property {string} [clientId]
 * @property {string} [offset] In its stream.
 * @property {string | undefined} [receivedAt] Differs from the time of a stream's message that comes from a site.
 */
/** @typedef {{messages?: Message[], nextPageToken?: string}} Messages */

/**
 * @template {Message} Row
 * @param {((message: Row) => unknown) | false} open False if the caller may not read payloads.
 * @returns {(import("../../ui/table.js").Column<Row> | false)[]}
 */
export function messageColumns(open) {
  const topic = (/** @type {Row} */ message) => h("code", { class: "clamped" }, message.topic);
  return [
    { title: "Topic", cell: (message) => (open ? button(topic(message), () => open(message), { kind: "link" }) : topic(message)) },
    open && { title: "Payload", cell: payloadPreview },
    { title: "Size", kind: "number", minor: true, cell: (message) => bytes(message.payloadBytes) },
  ];
}

/** @param {Message} message */
export function publisher({ username, deviceId, clientId }) {
  const [login, client] = [username || deviceId, clientId].map((text) => text && h("span", { class: "clamped" }, text));
  if (!login) return client || h("span", { class: "muted" }, "API or bridge");
  return twoLines(login, clientId !== (username || deviceId) && client);
}

/** @param {Message} message */
export function showMessage(message) {
  dialog("Message", facts([["Topic", code(message.topic)], ...messageFacts(message)]), payloadView(message));
}

/**
 * @param {Message} message
 * @returns {Parameters<typeof facts>[0]}
 */
export function messageFacts({ qos, time, receivedAt, contentType, userProperties, expiresIn, username, deviceId, clientId, offset }) {
  return [
    time !== undefined && ["Time", dateTime(time)],
    receivedAt !== undefined && receivedAt !== time && ["Received", dateTime(receivedAt)],
    offset !== undefined && ["Offset", offset],
    username !== undefined && ["User", code(username)],
    deviceId !== undefined && ["Device", link(href(DEVICE, deviceId), deviceId)],
    clientId !== undefined && ["Client ID", code(clientId)],
    ["QoS", qos ?? 0],
    contentType !== undefined && ["Content type", contentType],
    expiresIn !== undefined && ["Expires in", duration(expiresIn)],
    userProperties && ["User properties", userProperties.map(({ name = "", value = "" }) => h("div", {}, code(`${name}: ${value}`)))],
  ];
}
