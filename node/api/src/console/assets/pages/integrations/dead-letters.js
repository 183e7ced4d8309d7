// The messages that an integration's target has rejected, or that ran out of retries.

import { send } from "../../app/api.js";
import { button } from "../../ui/button.js";
import { confirmDialog, dialog } from "../../ui/dialog.js";
import { h } from "../../ui/dom.js";
import { ago, dateTime, plural } from "../../ui/format.js";
import { card, code, facts, twoLines } from "../../ui/layout.js";
import { payloadView } from "../../ui/payload.js";
import { pagedTable } from "../../ui/table.js";
import { toast } from "../../ui/toast.js";
import { messageColumns } from "../topics/message.js";
import { integrationPath } from "./model.js";

/**
 * @typedef {object} DeadLetter
 * @property {string} number
 * @property {string} [failedAt]
 * @property {string} [error]
 * @property {string} [clientId]
 * @property {string} [mqttTopic]
 * @property {string} [event]
 * @property {string} [payload]
 * @property {string} [payloadBytes]
 */

/** Each may have 64 KiB of payload. */
const PAGE_SIZE = 20;

/**
 * @param {import("../../app/page.js").Page} page
 * @param {string} id
 */
export function deadLettersCard(page, id) {
  const address = `${integrationPath(id)}/deadLetters`;

  /**
   * @param {"replay" | "purge"} method
   * @param {string[]} numbers All, if empty.
   */
  async function apply(method, numbers) {
    /** @type {{response: {count?: string}}} */
    const { response } = await send("POST", `${address}:${method}`, { numbers });
    toast(`${method === "replay" ? "Replayed" : "Deleted"} ${plural(response.count, "dead letter")}`);
    await list.reset();
  }

  const replayButton = (/** @type {DeadLetter} */ { number }) =>
    button("Replay", () => apply("replay", [number]), { name: `Replay dead letter ${number}` });
  const list = pagedTable(page, {
    label: "Dead letters",
    load: async (pageToken) => {
      /** @type {{deadLetters?: DeadLetter[], nextPageToken?: string}} */
      const response = await page.get(address, { pageSize: PAGE_SIZE, pageToken });
      const rows = response.deadLetters?.map((letter) => ({ ...letter, topic: letter.mqttTopic ?? `(${letter.event} event)` }));
      return { ...response, rows };
    },
    key: (letter) => letter.number,
    empty: { title: "No dead letters", text: "A message appears here if the target rejects it, or after its last retry.", icon: "ok" },
    columns: [
      { title: "Error", cell: (letter) => twoLines(h("span", { class: "clamped" }, letter.error), ago(letter.failedAt)) },
      ...messageColumns(showLetter),
      { title: "Actions", kind: "actions", cell: replayButton },
    ],
  });
  const purge = () =>
    confirmDialog({
      title: "Delete all dead letters?",
      text: "Their messages never reach the target. It cannot be undone.",
      action: "Delete all",
      submit: () => apply("purge", []),
    });
  const actions = [button("Replay all", () => apply("replay", [])), button("Delete all", purge, { kind: "danger", icon: "trash" })];
  return card({ title: "Dead letters", description: "A replay moves a message to the end of the backlog.", actions }, list.element);
}

/** @param {DeadLetter & {topic: string}} letter */
function showLetter(letter) {
  const rows = facts([
    ["Error", letter.error],
    ["Failed", dateTime(letter.failedAt)],
    ["Topic", code(letter.topic)],
    ["Client ID", letter.clientId && code(letter.clientId)],
  ]);
  dialog(`Dead letter ${letter.number}`, rows, payloadView(letter));
}
