// The first waiting message of each key in an integration's backlog.

import { send } from "../../app/api.js";
import { button } from "../../ui/button.js";
import { dialog } from "../../ui/dialog.js";
import { ago, dateTime } from "../../ui/format.js";
import { card, code, facts } from "../../ui/layout.js";
import { payloadView } from "../../ui/payload.js";
import { pagedTable } from "../../ui/table.js";
import { toast } from "../../ui/toast.js";
import { messageColumns } from "../topics/message.js";
import { integrationPath } from "./model.js";

/** @typedef {import("./dead-letters.js").DeadLetter & {createdAt?: string}} Message */

/** Each may have 64 KiB of payload. */
const PAGE_SIZE = 20;

/**
 * @param {import("../../app/page.js").Page} page
 * @param {string} id
 */
export function blockingCard(page, id) {
  const address = `${integrationPath(id)}/blockingMessages`;

  /** @param {string} number */
  async function skip(number) {
    await send("POST", `${address}:skip`, { numbers: [number] });
    toast(`Moved message ${number} to the dead letters`);
    await list.reset();
  }

  const skipButton = (/** @type {Message} */ { number }) => button("Skip", () => skip(number), { name: `Skip message ${number}` });
  const list = pagedTable(page, {
    label: "Blocking messages",
    load: async (pageToken) => {
      /** @type {{messages?: Message[], nextPageToken?: string}} */
      const response = await page.get(address, { pageSize: PAGE_SIZE, pageToken });
      const rows = response.messages?.map((message) => ({ ...message, topic: message.mqttTopic ?? `(${message.event} event)` }));
      return { ...response, rows };
    },
    key: (message) => message.number,
    empty: { title: "The backlog is empty", text: "The first waiting message of each device or client appears here.", icon: "ok" },
    columns: [
      { title: "Published", kind: "time", cell: (message) => ago(message.createdAt) },
      ...messageColumns(showMessage),
      { title: "Actions", kind: "actions", cell: skipButton },
    ],
  });
  const description = "Later messages of the same device or client wait for these. Skipping one moves it to the dead letters.";
  return card({ title: "Blocking messages", description }, list.element);
}

/** @param {Message & {topic: string}} message */
function showMessage(message) {
  const rows = facts([
    ["Published", dateTime(message.createdAt)],
    ["Topic", code(message.topic)],
    ["Client ID", message.clientId && code(message.clientId)],
  ]);
  dialog(`Message ${message.number}`, rows, payloadView(message));
}
