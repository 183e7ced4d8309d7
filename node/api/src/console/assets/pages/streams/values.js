// Charts a number in the payloads of one topic.

import { chart } from "../../ui/chart.js";
import { h, patch } from "../../ui/dom.js";
import { filterBar, selectField } from "../../ui/form.js";
import { count, plural } from "../../ui/format.js";
import { card } from "../../ui/layout.js";
import { decodePayload } from "../../ui/payload.js";
import { sorted } from "../../ui/sorting.js";

/** @typedef {import("../../ui/chart.js").Point} Point */
/** @typedef {import("./reader.js").StreamMessage} StreamMessage */

/** Stands for a payload that is itself a number. The paths of fields begin with it. */
const WHOLE = ".";
const MAX_DEPTH = 8;
/** Each is drawn as its lowest and highest value, so that no peak is lost. */
const INTERVALS = 300;
const NUMBER = new Intl.NumberFormat("en", { maximumSignificantDigits: 15 });
const SCIENTIFIC = new Intl.NumberFormat("en", { maximumSignificantDigits: 6, notation: "scientific" });

/**
 * Empty if no payload has a number. The choice is the URL's `series` and `value`.
 * @param {import("../../app/page.js").Page} page
 * @param {StreamMessage[]} messages
 */
export function valuesCard(page, messages) {
  const byTopic = Map.groupBy(messages, (message) => message.topic);
  const topics = [...byTopic].flatMap(([topic, own]) => (own.some((message) => numbers(message).length > 0) ? [topic] : []));
  if (topics.length === 0) return [];
  const choose = (/** @type {string} */ name, /** @type {string[]} */ all) =>
    all.includes(page.param(name)) ? page.param(name) : (all[0] ?? "");
  const names = sorted(topics, (topic) => topic, false);
  const plot = h("div");
  const topicField = selectField({
    name: "series",
    label: "Topic",
    value: choose("series", names),
    options: names.map((name) => [name, name]),
  });
  topicField.classList.add("wide");
  const valueField = selectField({ name: "value", label: "Value", options: [] });

  function draw() {
    const topic = choose("series", names);
    const own = byTopic.get(topic) ?? [];
    const fields = pointsByField(own);
    const field = choose("value", [...fields.keys()]);
    const label = (/** @type {string} */ path) => (path === WHOLE ? "Payload" : path.slice(WHOLE.length));
    const options = [...fields.keys()].map((value) => h("option", { value, selected: value === field }, label(value)));
    valueField.querySelector("select")?.replaceChildren(...options);
    // Nodes' clocks differ, so the order of offsets is not always that of times.
    const all = (fields.get(field) ?? []).sort((a, b) => a.time - b.time);
    const points = extremes(all);
    const summary = [
      all.length < own.length
        ? `${count(all.length)} of the topic’s ${plural(own.length, "message")} have this value`
        : plural(all.length, "value"),
      points.length < all.length && `, drawn as the lowest and highest in each of ${INTERVALS} intervals`,
      ".",
    ];
    patch(plot, chart({ title: label(field), series: ["Last"], points, format, isHistory: true }), h("p", { class: "hint" }, summary));
  }

  draw();
  return [h("div", { class: "values" }, card({}, filterBar(page, draw, topicField, valueField), plot))];
}

/** @param {number} value */
function format(value) {
  const size = Math.abs(value);
  return (size >= 1e15 || (size > 0 && size < 1e-6) ? SCIENTIFIC : NUMBER).format(value);
}

/** @param {StreamMessage[]} messages */
function pointsByField(messages) {
  /** @type {Map<string, Point[]>} */
  const fields = new Map();
  for (const message of messages) {
    const time = Date.parse(message.time ?? "");
    for (const [path, value] of numbers(message)) {
      if (!fields.has(path)) fields.set(path, []);
      fields.get(path)?.push({ time, values: [value] });
    }
  }
  return fields;
}

/** @param {StreamMessage} message */
function numbers({ payload = "" }) {
  try {
    return numbersIn(JSON.parse(decodePayload(payload) ?? ""), []);
  } catch {
    return [];
  }
}

/**
 * @param {unknown} value
 * @param {string[]} keys
 * @returns {[path: string, value: number][]}
 */
function numbersIn(value, keys) {
  if (typeof value === "number") return Number.isFinite(value) ? [[WHOLE + keys.join("."), value]] : [];
  if (typeof value !== "object" || value === null || keys.length === MAX_DEPTH) return [];
  return Object.entries(value).flatMap(([key, child]) => numbersIn(child, [...keys, key]));
}

/**
 * @param {Point[]} points In the order of time. The first and the last stay.
 */
function extremes(points) {
  const [first, last] = [points[0], points.at(-1)];
  if (!first || !last || points.length <= 2 * INTERVALS) return points;
  const width = (last.time - first.time + 1) / INTERVALS;
  const kept = new Set([first, last]);
  for (const interval of Map.groupBy(points, ({ time }) => Math.floor((time - first.time) / width)).values()) {
    interval.sort((a, b) => (a.values[0] ?? 0) - (b.values[0] ?? 0));
    kept.add(interval[0] ?? first).add(interval.at(-1) ?? last);
  }
  return points.filter((point) => kept.has(point));
}
