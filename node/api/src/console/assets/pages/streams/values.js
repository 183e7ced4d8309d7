// Charts a number or a boolean in the payloads of one topic.

import { chart } from "../../ui/chart.js";
import { h, patch } from "../../ui/dom.js";
import { filterBar, selectField } from "../../ui/form.js";
import { count, dateTime, plural } from "../../ui/format.js";
import { decodePayload, isDecimal } from "../../ui/payload.js";
import { sorted } from "../../ui/sorting.js";

/** @typedef {import("../../ui/chart.js").Point} Point */
/** @typedef {import("../topics/message.js").Message} Message */

/** Stands for a payload that is itself a value. The paths of fields begin with it. */
const WHOLE = ".";
const MAX_DEPTH = 8;
/** Each is drawn as its lowest and highest value, so that no peak is lost. */
const INTERVALS = 300;
/** The words that are drawn as 0 and 1. */
const STATES = [
  ["false", "true"],
  ["off", "on"],
];
const NOTHING = "Nothing to chart: no payload is a number, true, false, on or off, or JSON that contains one.";
const ZONE = new Intl.DateTimeFormat("en-GB", { timeZoneName: "short" });
const NUMBER = new Intl.NumberFormat("en", { maximumSignificantDigits: 15 });
const SCIENTIFIC = new Intl.NumberFormat("en", { maximumSignificantDigits: 6, notation: "scientific" });

/**
 * The choice is the URL's `series` and `value`. Without `withTopics`, all messages have one topic.
 * @param {import("../../app/page.js").Page} page
 * @param {{withTopics: boolean}} options
 */
export function valuesChart(page, { withTopics }) {
  /** @type {Map<string, Message[]>} The topics that have a value. */
  let byTopic = new Map();
  /** @type {Message[] | undefined} */
  let shown;
  const plot = h("div");
  const topicField = selectField({ name: "series", label: "Topic", options: [] });
  topicField.classList.add("wide");
  const valueField = selectField({ name: "value", label: "Value", options: [] });
  const fields = filterBar(page, draw, withTopics && topicField, valueField);
  const element = h("div", { class: "stack values" }, fields, plot);

  /**
   * @param {HTMLElement} field
   * @param {string[]} values
   * @param {(value: string) => string} label
   */
  function choose(field, values, label) {
    const select = /** @type {HTMLSelectElement} */ (field.querySelector("select"));
    patch(
      select,
      values.map((value) => h("option", { value }, label(value))),
    );
    const chosen = values.includes(page.param(select.name)) ? page.param(select.name) : (values[0] ?? "");
    if (select.value !== chosen) select.value = chosen;
    return chosen;
  }

  function draw() {
    const own = byTopic.get(choose(topicField, sorted([...byTopic.keys()], String, false), String)) ?? [];
    const series = seriesByField(own);
    const label = (/** @type {string} */ path) => (path === WHOLE ? "Payload" : path.slice(WHOLE.length));
    const field = choose(valueField, [...series.keys()], label);
    fields.hidden = series.size < (withTopics ? 1 : 2);
    const { points: all, states } = series.get(field) ?? {};
    if (!all) return patch(plot, h("p", { class: "hint" }, NOTHING));
    // Sites send backlogs, and clocks differ, so the order of offsets is not always that of times.
    const points = extremes(all.sort((a, b) => a.time - b.time));
    const summary = [
      all.length < own.length
        ? `${count(all.length)} of the topic’s ${plural(own.length, "message")} have this value`
        : plural(all.length, "value"),
      points.length < all.length && `, drawn as the lowest and highest in each of ${INTERVALS} intervals`,
      `. From ${dateTime(all[0]?.time)} (${ZONE.formatToParts(all[0]?.time).at(-1)?.value}).`,
    ];
    const scale = states ? { isStepped: true, format: (/** @type {number} */ value) => states[value] ?? "" } : { format };
    patch(plot, chart({ title: label(field), series: ["Last"], points, isHistory: true, ...scale }), h("p", { class: "hint" }, summary));
  }

  /** @param {Message[]} messages */
  function show(messages) {
    if (messages === shown) return;
    shown = messages;
    const topics = [...Map.groupBy(messages, (message) => message.topic)];
    byTopic = new Map(topics.filter(([, own]) => own.some((message) => readings(message).length > 0)));
    element.hidden = messages.length === 0;
    draw();
  }
  return { element, show };
}

/** @param {number} value */
function format(value) {
  const size = Math.abs(value);
  return (size >= 1e15 || (size > 0 && size < 1e-6) ? SCIENTIFIC : NUMBER).format(value);
}

/** @param {Message[]} messages */
function seriesByField(messages) {
  /** @type {Map<string, {points: Point[], states: string[] | undefined}>} */
  const fields = new Map();
  for (const message of messages) {
    const time = Date.parse(message.time ?? "");
    for (const { path, value, states } of readings(message)) {
      const series = fields.get(path) ?? { points: [], states };
      series.points.push({ time, values: [value] });
      // A field that also has numbers is drawn as numbers.
      if (!states) series.states = undefined;
      fields.set(path, series);
    }
  }
  return fields;
}

/** @param {Message} message */
function readings({ payload = "" }) {
  const text = decodePayload(payload) ?? "";
  try {
    return readingsIn(JSON.parse(text), []);
  } catch {
    return readingsIn(text, []);
  }
}

/**
 * @param {unknown} value
 * @param {string[]} keys
 * @returns {{path: string, value: number, states?: string[]}[]}
 */
function readingsIn(value, keys) {
  if (typeof value === "object") {
    return value === null || keys.length === MAX_DEPTH
      ? []
      : Object.entries(value).flatMap(([key, child]) => readingsIn(child, [...keys, key]));
  }
  const [path, text] = [WHOLE + keys.join("."), String(value).trim().toLowerCase()];
  const states = STATES.find((pair) => pair.includes(text));
  if (states) return [{ path, value: states.indexOf(text), states }];
  return isDecimal(text) && Number.isFinite(Number(text)) ? [{ path, value: Number(text) }] : [];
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
