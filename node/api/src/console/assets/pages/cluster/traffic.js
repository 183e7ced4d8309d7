// The key figures and charts of the overview: from the nodes' counters and history, or else from the usage of the token's folders.

import { sessionEvents } from "../../app/session.js";
import { chart } from "../../ui/chart.js";
import { h } from "../../ui/dom.js";
import { byteRate, bytes, compact, count, NONE, plural, rate } from "../../ui/format.js";
import { figures } from "../../ui/layout.js";
import { amount } from "../../ui/sorting.js";
import { missingNodesNotice, notice } from "../../ui/states.js";
import { loadUsage, MAX_SPACES } from "../spaces.js";
import { statisticsSampler } from "./statistics.js";

/** @typedef {import("./attention.js").Attention} Attention */
/** @typedef {import("./statistics.js").Counter} Counter */
/** @typedef {import("./statistics.js").Sample} Sample */

const HISTORY_MS = 15 * 60_000;

/** @type {Sample[]} The nodes keep no history per folder. This one outlives the page. */
let folderHistory = [];
sessionEvents.addEventListener("start", () => (folderHistory = []));

/**
 * Returns a function that loads the statistics, and resolves to one that renders them.
 * @param {import("../../app/page.js").Page} page
 */
export function clusterTraffic(page) {
  const sample = statisticsSampler(page, { withHistory: true });
  return async () => {
    const data = await sample();
    const { nodes, history = [] } = data;
    const latest = history.at(-1);
    /** @param {Counter} counter */
    function shown(counter, format = rate) {
      const value = latest ? (latest[`${counter}PerSecond`] ?? 0) : data.rateOf(counter);
      return value === undefined ? NONE : format(value);
    }
    const connections = nodes.length > 0 ? count(nodes.reduce((sum, node) => sum + amount(node.connections), 0)) : NONE;
    return (/** @type {Attention} */ attention) => [
      missingNodesNotice(data.missingNodes),
      figures([
        { label: "Connected clients", href: "#/clients", value: connections, detail: plural(data.offlineSessions, "offline session") },
        {
          label: "Messages received",
          href: "#/clients?tab=busiest",
          value: shown("receivedMessages"),
          detail: shown("receivedBytes", byteRate),
        },
        { label: "Messages sent", value: shown("sentMessages"), detail: `${shown("droppedMessages")} dropped` },
        { label: "Retained", href: "#/topics?tab=retained", value: count(data.retainedMessages), detail: bytes(data.retainedBytes) },
        { label: "Queued for clients", href: "#/clients?tab=slowest", value: count(data.queuedMessages), detail: bytes(data.queuedBytes) },
        ...attentionFigures(attention),
      ]),
      charts(history, { Received: "receivedMessages", Sent: "sentMessages" }, { Dropped: "droppedMessages", Refused: "refusedLogins" }),
    ];
  };
}

/** @param {import("../../app/page.js").Page} page */
export async function folderTraffic(page) {
  const { usages = [], missingNodes } = await loadUsage(page);
  const total = (/** @type {keyof import("../spaces.js").Space} */ field) => usages.reduce((sum, space) => sum + amount(space[field]), 0);
  folderHistory = folderHistory.filter(({ time }) => Date.now() - Date.parse(time) <= HISTORY_MS);
  folderHistory.push({
    time: new Date().toISOString(),
    connections: String(total("connections")),
    receivedMessagesPerSecond: total("messagesPerSecond"),
    receivedBytesPerSecond: total("receivedBytesPerSecond"),
    sentBytesPerSecond: total("sentBytesPerSecond"),
  });
  const render = (/** @type {Attention} */ attention) => [
    missingNodesNotice(missingNodes),
    usages.length === MAX_SPACES && notice("info", `These are the totals of the ${count(MAX_SPACES)} busiest registries and brokers.`),
    figures([
      {
        label: "Connected clients",
        href: "#/clients",
        value: count(total("connections")),
        detail: plural(total("sessions"), "persistent session"),
      },
      { label: "Messages received", href: "#/clients?tab=busiest", value: rate(total("messagesPerSecond")), detail: "in the last minute" },
      { label: "Retained", href: "#/topics?tab=retained", value: bytes(total("retainedBytes")), detail: "topics and payloads" },
      { label: "Queued for clients", href: "#/clients?tab=slowest", value: bytes(total("queuedBytes")), detail: "in persistent sessions" },
      ...attentionFigures(attention),
    ]),
    charts(folderHistory, { Received: "receivedMessages" }),
  ];
  return { usages, render };
}

/** @param {Attention} attention */
function attentionFigures({ groupBacklogMessages, integrationBacklogMessages, deadLetters, refusedLogins }) {
  return [
    { label: "Group backlog", href: "#/clients?tab=groups", value: count(groupBacklogMessages), detail: "messages" },
    {
      label: "Integration backlog",
      href: "#/integrations",
      value: count(integrationBacklogMessages),
      detail: plural(deadLetters, "dead letter"),
    },
    { label: "Refused logins", href: "#/clients?tab=refused", value: count(refusedLogins), detail: "recently" },
  ];
}

/**
 * @param {Sample[]} history
 * @param {Record<string, Counter>} messages The series by name.
 * @param {Record<string, Counter>} [failures]
 */
function charts(history, messages, failures) {
  const points = (/** @type {(sample: Sample) => number[]} */ values) =>
    history.map((sample) => ({ time: Date.parse(sample.time), values: values(sample) }));
  const rates = (/** @type {Record<string, Counter>} */ counters) => ({
    series: Object.keys(counters),
    points: points((sample) => Object.values(counters).map((counter) => sample[`${counter}PerSecond`] ?? 0)),
  });
  return h(
    "div",
    { class: "charts", "data-key": "charts" },
    chart({ title: "Messages per second", ...rates(messages), format: compact }),
    chart({ title: "Bytes per second", ...rates({ Received: "receivedBytes", Sent: "sentBytes" }), format: bytes, base: 1024 }),
    chart({ title: "Connections", series: ["Connected"], points: points((sample) => [amount(sample.connections)]), format: compact }),
    failures && chart({ title: "Drops and refusals per second", ...rates(failures), format: compact, isFailure: true }),
  );
}
