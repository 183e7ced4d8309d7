// The key figures and charts of the overview: from the nodes' counters, or else from the usage of the token's folders.

import { sessionEvents } from "../../app/session.js";
import { chart } from "../../ui/chart.js";
import { h } from "../../ui/dom.js";
import { byteRate, bytes, compact, count, NONE, plural, rate } from "../../ui/format.js";
import { figures } from "../../ui/layout.js";
import { live } from "../../ui/live.js";
import { missingNodesNotice, notice } from "../../ui/states.js";
import { loadUsage, MAX_SPACES } from "../spaces.js";
import { statisticsSampler } from "./statistics.js";

/** @typedef {{time: number, messages: number[], bytes: number[], connections: number[]}} Sample */

const SAMPLE_MS = 2000;
const HISTORY_MS = 5 * 60_000;

/** @type {Sample[]} Outlives the page, so that the charts are not empty after a look at another one. */
let samples = [];
sessionEvents.addEventListener("start", () => (samples = []));

/** @param {import("../../app/page.js").Page} page */
export function clusterTraffic(page) {
  const sample = statisticsSampler(page);
  async function load() {
    const statistics = await sample();
    const { rateOf, nodes } = statistics;
    const connections = nodes.reduce((sum, node) => sum + Number(node.connections ?? 0), 0);
    if (rateOf("receivedMessages") !== undefined) {
      record({
        messages: [rateOf("receivedMessages") ?? 0, rateOf("sentMessages") ?? 0],
        bytes: [rateOf("receivedBytes") ?? 0, rateOf("sentBytes") ?? 0],
        connections: [connections],
      });
    }
    return { ...statistics, connections };
  }

  /** @param {Awaited<ReturnType<typeof load>>} data */
  function render(data) {
    const shown = (/** @type {import("./statistics.js").Counter} */ counter, format = rate) =>
      data.rateOf(counter) === undefined ? NONE : format(data.rateOf(counter));
    const items = [
      {
        label: "Connected clients",
        value: data.nodes.length > 0 ? count(data.connections) : NONE,
        detail: plural(data.offlineSessions, "offline session"),
      },
      { label: "Messages received", value: shown("receivedMessages"), detail: shown("receivedBytes", byteRate) },
      { label: "Messages sent", value: shown("sentMessages"), detail: `${shown("droppedMessages")} dropped` },
      { label: "Queued messages", value: count(data.queuedMessages), detail: bytes(data.queuedBytes) },
      { label: "Retained messages", value: count(data.retainedMessages), detail: bytes(data.retainedBytes) },
    ];
    return [missingNodesNotice(data.missingNodes), figures(items), charts(["Received", "Sent"])];
  }
  return live(page, { load, render, every: SAMPLE_MS }).element;
}

/** @param {import("../../app/page.js").Page} page */
export function folderTraffic(page) {
  async function load() {
    const { usages = [], missingNodes } = await loadUsage(page);
    const total = (/** @type {keyof import("../spaces.js").Space} */ field) =>
      usages.reduce((sum, space) => sum + Number(space[field] ?? 0), 0);
    record({
      messages: [total("messagesPerSecond")],
      bytes: [total("receivedBytesPerSecond"), total("sentBytesPerSecond")],
      connections: [total("connections")],
    });
    return { total, missingNodes, isPartial: usages.length === MAX_SPACES };
  }

  /** @param {Awaited<ReturnType<typeof load>>} data */
  function render({ total, missingNodes, isPartial }) {
    const items = [
      { label: "Connected clients", value: count(total("connections")), detail: plural(total("sessions"), "persistent session") },
      { label: "Messages received", value: rate(total("messagesPerSecond")), detail: "Average of the last minute" },
      { label: "Queued", value: bytes(total("queuedBytes")), detail: "In persistent sessions" },
      { label: "Retained", value: bytes(total("retainedBytes")), detail: "Topics and payloads" },
    ];
    const partial = isPartial && notice("info", `These are the totals of the ${count(MAX_SPACES)} busiest registries and brokers.`);
    return [missingNodesNotice(missingNodes), partial, figures(items), charts(["Received"])];
  }
  return live(page, { load, render, every: SAMPLE_MS }).element;
}

/** @param {Omit<Sample, "time">} sample */
function record(sample) {
  const time = Date.now();
  samples = [...samples.filter((old) => time - old.time <= HISTORY_MS), { time, ...sample }];
}

/** @param {string[]} messageSeries */
function charts(messageSeries) {
  const points = (/** @type {"messages" | "bytes" | "connections"} */ field) =>
    samples.map((sample) => ({ time: sample.time, values: sample[field] }));
  return h(
    "div",
    { class: "charts", "data-key": "charts" },
    chart({ title: "Messages per second", series: messageSeries, points: points("messages"), format: compact }),
    chart({ title: "Bytes per second", series: ["Received", "Sent"], points: points("bytes"), format: bytes, base: 1024 }),
    chart({ title: "Connections", series: ["Connected"], points: points("connections"), format: compact }),
  );
}
