// The choice of a range of time in a stream: the fields `range`, `from` and `until`.

import { h } from "../../ui/dom.js";
import { selectWithFields, textField } from "../../ui/form.js";

/** @typedef {import("../../ui/form.js").Values} Values */

/** @type {[string, string][]} */
const RANGES = [
  ["15m", "Last 15 minutes"],
  ["", "Last hour"],
  ["24h", "Last 24 hours"],
  ["7d", "Last 7 days"],
  ["all", "All messages"],
  ["custom", "Custom"],
];

/** @param {Values} initial */
export function rangeFields(initial) {
  return selectWithFields(
    { name: "range", label: "Time range", value: knownRange(initial), options: RANGES },
    (range) => range === "custom" && [timeField("from", "From", initial("from")), timeField("until", "Until", initial("until"))],
  );
}

/**
 * The range as positions of the API.
 * @param {Values} values
 */
export function positions(values) {
  const range = knownRange(values);
  if (range !== "custom") return { from: range === "all" ? "earliest" : `ago:${range || "1h"}`, until: "" };
  const [from, until] = [values("from"), values("until")];
  if (Date.parse(until) < Date.parse(from)) throw new Error("Until: expected a time after From.");
  return { from: from || "earliest", until };
}

/** @param {Values} values */
function knownRange(values) {
  return RANGES.find(([range]) => range === values("range"))?.[0] ?? "";
}

/**
 * Shows local time, but its value is in UTC, so that a shared address means the same range everywhere.
 * @param {string} name
 * @param {string} label
 * @param {string} value
 */
function timeField(name, label, value) {
  const utc = h("input", { type: "hidden", name, value });
  const onchange = (/** @type {Event} */ event) => {
    utc.value = new Date(/** @type {HTMLInputElement} */ (event.currentTarget).value).toJSON() ?? "";
  };
  const time = new Date(value);
  const local = new Date(time.getTime() - time.getTimezoneOffset() * 60_000).toJSON()?.slice(0, 19);
  return [textField({ name: "", label, value: local, attributes: { type: "datetime-local", step: 1, onchange } }), utc];
}
