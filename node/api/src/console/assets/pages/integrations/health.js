// Says why an integration's target receives nothing, from its settings and status.

import { withQuery } from "../../app/api.js";
import { ago, bytes, count, duration, plural, sentence } from "../../ui/format.js";
import { code, figures, link, withCode } from "../../ui/layout.js";
import { finding } from "../../ui/states.js";
import { targetOf } from "./model.js";

/** @typedef {import("./model.js").Status} Status */

/**
 * @param {import("./model.js").Integration} integration
 * @param {Status} status
 */
export function healthFigures({ transform }, status) {
  const size = `${bytes(status.backlogBytes)} of ${bytes(status.backlogLimitBytes)}`;
  return figures([
    { label: "Delivered", value: count(status.delivered), detail: "since it was created" },
    ...(status.expired ? [{ label: "Expired", value: count(status.expired), detail: "reached no subscriber" }] : []),
    ...(status.skippedRows ? [{ label: "Skipped rows", value: count(status.skippedRows), detail: "as repeats, or by a trigger" }] : []),
    ...(transform || status.filtered ? [{ label: "Filtered", value: count(status.filtered), detail: "without a result" }] : []),
    { label: "Backlog", value: count(status.backlogMessages), detail: size },
    { label: "Oldest message", value: duration(status.backlogAge), detail: "in the backlog" },
    { label: "Dead letters", value: count(status.deadLetters), detail: `${count(status.dropped)} dropped` },
  ]);
}

/**
 * The most severe first.
 * @param {import("./model.js").Integration} integration
 * @param {import("../resources/kinds.js").Space} space
 * @param {Status} status
 */
export function findings(integration, space, status) {
  const isRetrying = status.state === "RETRYING";
  const hasSource = Boolean(integration.mqttTopics ?? integration.connectionEvents);
  const done = status.delivered ?? status.filtered ?? status.expired;
  const isUnused = !(done ?? status.backlogMessages ?? status.deadLetters ?? status.dropped);
  const ahead = Number(status.clockDifferenceSeconds ?? 0);
  const lastError = [code(status.lastError), " (first seen ", ago(status.lastErrorAt), ")"];
  const liveView = link(withQuery("#/topics", { space: space.id, tab: "live" }), "live messages");
  const problems = [
    status.deadLettersFull && finding("error", "The dead letters are full.", "Nothing is sent until you replay or delete some."),
    status.state === "RUNNING" && status.stall && finding("error", "It makes no progress.", withCode(`It is ${status.stall}.`)),
    isRetrying && !status.deadLettersFull && finding("error", "The target fails, and messages wait in the backlog.", lastError),
    status.replay?.blockedBy &&
      finding(
        "warning",
        "The replay is blocked.",
        `${sentence(status.replay.blockedBy)} Replay or delete the dead letters, raise the limit, or cancel the replay.`,
      ),
    status.holdsPublishers && finding("error", "The backlog is full.", "Publishers of matching messages are held until it shrinks."),
    status.state === "PAUSED" && finding("warning", "It is paused.", "Messages wait in the backlog until you resume it."),
    space.status === "DISABLED" && finding("warning", "Its registry is disabled.", "No client can connect and publish."),
    status.origins === "DENIED" &&
      finding("warning", "The other broker dates messages by their arrival.", [
        "To keep times and event IDs, allow the bridge’s user there to publish ",
        code(status.stateTopic),
        ".",
      ]),
    ahead !== 0 &&
      finding(
        "warning",
        `This cluster’s clock was ${Math.abs(ahead)} s ${ahead > 0 ? "ahead of" : "behind"} the other broker’s at the last login.`,
        "Messages keep this cluster’s time, so synchronize the clocks.",
      ),
    !integration.mqttTopics &&
      !targetOf(integration).settings.inboundTopics &&
      finding(hasSource ? "info" : "warning", "It has no topic filter.", "To forward messages, edit it and add one, such as #."),
    status.deadLetters &&
      finding(
        status.delivered || status.filtered ? "warning" : "error",
        `It has ${plural(status.deadLetters, "dead letter")}${status.delivered ? "" : ", and has delivered nothing"}.`,
        `${integration.transform ? "The transform failed on them, the" : "The"} target rejected them, or their retries ran out.`,
      ),
    status.dropped && finding("warning", `It has dropped ${plural(status.dropped, "message")}.`, "They exceeded the backlog limit."),
    status.replay?.missed &&
      finding(
        "warning",
        `The replay has missed ${status.replay.startDropped ? "at least " : ""}${plural(status.replay.missed, "message")}.`,
        "They left the stream before it reached them. Raise the stream’s limits for the next time.",
      ),
    hasSource &&
      isUnused &&
      finding("info", "Nothing has matched its filters since it was created.", [
        "Compare them with the topics of the ",
        liveView,
        integration.target?.republish ? "." : ". The target may still be unreachable: a test message shows that.",
      ]),
  ].filter(Boolean);
  const protocol = status.protocol ? `, using ${status.protocol}` : "";
  const origins = status.origins === "ACCEPTED" ? "keeps times and event IDs" : "dates messages by their arrival";
  const remote = status.origins ? ` The other broker ${origins}.` : "";
  const forwarders = status.nodes ? `Nodes ${status.nodes.join(", ")} forward` : `Node ${status.node} forwards`;
  const healthy = finding("ok", "No problem found.", status.node && `${forwarders} its messages${protocol}.${remote}`);
  const earlier = !isRetrying && status.lastError && finding("info", "The last error was:", lastError);
  return [...(problems.length > 0 ? problems : [healthy]), earlier];
}
