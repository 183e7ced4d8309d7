// Starts, shows and cancels the replay of a stream into an integration.

import { send } from "../../app/api.js";
import { navigate } from "../../app/router.js";
import { can } from "../../app/session.js";
import { button } from "../../ui/button.js";
import { confirmDialog, dialog, formDialog } from "../../ui/dialog.js";
import { h } from "../../ui/dom.js";
import { selectField, textField } from "../../ui/form.js";
import { ago, count, plural } from "../../ui/format.js";
import { badge, card, code, facts, link } from "../../ui/layout.js";
import { emptyState } from "../../ui/states.js";
import { loadStreams, streamFor, streamPath, streamsHref } from "../streams/model.js";
import { positions, rangeFields } from "../streams/range.js";
import { noStreams } from "../streams/streams.js";
import { integrationHref, integrationPath } from "./model.js";

/**
 * @typedef {object} Replay
 * @property {string} stream
 * @property {keyof typeof STATES} state
 * @property {string} [startedAt]
 * @property {string} [filter]
 * @property {string} [total]
 * @property {string} [scanned]
 * @property {string} [copied]
 * @property {string} [missed]
 */

const STATES = /** @type {const} */ ({
  RUNNING: ["Running", "info", "It copies as fast as the target empties the backlog."],
  DONE: ["Done", "ok", "What it has copied is delivered or in the backlog."],
  CANCELLED: ["Cancelled", "neutral", "What it has copied is still delivered."],
  STREAM_DELETED: ["Stream deleted", "warning", "It ended early. What it has copied is still delivered."],
});

/**
 * @param {import("../../app/page.js").Page} page
 * @param {import("./model.js").Integration} integration
 * @param {string} spaceId
 */
export async function startReplay(page, { id, mqttTopics }, spaceId) {
  const title = "Replay a stream";
  const streams = await loadStreams(page, spaceId);
  if (streams.length === 0) {
    dialog(title, emptyState({ ...noStreams(), action: h("a", { class: "button", href: streamsHref(spaceId) }, "Go to the streams") }));
    return;
  }
  const isStarted = await formDialog({
    title,
    action: "Start replay",
    fields: [
      h("p", {}, "Sends the stream’s messages that match this integration to its target, including those that it has already received."),
      selectField({
        name: "stream",
        label: "Stream",
        value: streamFor(streams, mqttTopics?.[0] ?? "")?.name,
        options: streams.map(({ name, messages }) => [name, `${name} (${plural(messages, "message")})`]),
      }),
      rangeFields(() => ""),
      textField({ name: "filter", label: "Topic filter", attributes: { class: "mono", placeholder: "All topics of the integration" } }),
    ],
    submit: (values) => {
      const body = { integrationId: id, ...positions(values), filter: values("filter") };
      return send("POST", `${streamPath({ spaceId, name: values("stream") })}/replays`, body);
    },
  });
  if (isStarted) navigate(integrationHref(id));
}

/**
 * @param {{id: string, spaceId: string}} integration
 * @param {Replay} replay
 * @param {() => unknown} refresh
 */
export function replayCard({ id, spaceId }, replay, refresh) {
  const { stream, state, startedAt, filter, total, scanned, copied, missed } = replay;
  const [label, tone, description] = STATES[state];
  const remove = () => send("DELETE", `${integrationPath(id)}/replay`).then(refresh);
  const cancel = () =>
    confirmDialog({
      title: "Cancel this replay?",
      text: "It copies no more messages. Those that are already in the backlog are still delivered.",
      action: "Cancel replay",
      submit: remove,
    });
  const actions = [
    missed && state === "DONE" ? badge("Incomplete", "warning") : badge(label, tone),
    can("change") && (state === "RUNNING" ? button("Cancel replay", cancel) : button("Dismiss", remove)),
  ];
  const share = state === "DONE" ? 1 : (Number(scanned ?? 0) + Number(missed ?? 0)) / Number(total ?? 1);
  const rows = facts([
    ["Stream", link(streamsHref(spaceId), stream)],
    filter !== undefined && ["Topic filter", code(filter)],
    ["Started", ago(startedAt)],
    ["Scanned", `${count(scanned)} of ${plural(total, "message")}`],
    ["Copied", plural(copied, "message")],
    missed !== undefined && ["Missed", plural(missed, "message")],
  ]);
  const progress = h("progress", { value: share, "aria-label": "Progress of the replay" });
  return h("div", { "data-key": "replay" }, card({ title: "Replay", description, actions }, progress, rows));
}
