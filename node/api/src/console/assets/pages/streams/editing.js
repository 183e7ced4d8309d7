// The dialogs that create, edit and delete a stream. Each resolves to whether it was submitted.

import { get, send } from "../../app/api.js";
import { editDialog } from "../../ui/changes.js";
import { confirmDialog, formDialog } from "../../ui/dialog.js";
import { textArea, textField } from "../../ui/form.js";
import { bytes, duration, plural } from "../../ui/format.js";
import { parseLines } from "../../ui/lines.js";
import { amount } from "../../ui/sorting.js";
import { toast } from "../../ui/toast.js";
import { descriptionField, nameField } from "../resources/editing.js";
import { streamPath, streamsPath } from "./model.js";

/** @typedef {import("./model.js").Stream} Stream */
/** @typedef {{label: string, example: string, units: Record<string, number>}} Limit The largest unit comes first. */

/** @type {Limit} */
const AGE = { label: "Age limit", example: "7d", units: { d: 86_400, h: 3600, m: 60, s: 1 } };
/** @type {Limit} */
const SIZE = { label: "Size limit", example: "10GiB", units: { GiB: 2 ** 30, MiB: 2 ** 20, KiB: 2 ** 10, B: 1 } };

/**
 * @param {string} spaceId
 * @param {string} [filter]
 */
export function createStream(spaceId, filter) {
  return formDialog({
    title: "Create stream",
    action: "Create",
    fields: [nameField(), settingFields({ mqttTopics: filter || "#" }, false)],
    submit: async (values) => {
      await send("POST", streamsPath(spaceId), { name: values("name"), ...request(values) });
      toast(`Created ${values("name")}`);
    },
  });
}

/** @param {Stream} stream */
export function editStream(stream) {
  return editDialog({
    title: `Edit ${stream.name}`,
    stored: stream,
    load: () => get(streamPath(stream)),
    fields: ({ description = "", mqttTopics, maxAge, maxBytes }) => {
      const limits = { maxAge: limitText(AGE, maxAge), maxBytes: limitText(SIZE, maxBytes) };
      return settingFields({ description, mqttTopics: mqttTopics.join("\n"), ...limits }, true);
    },
    save: async (values, changed, current) => {
      const body = request(values);
      const save = () => send("PATCH", streamPath(stream), { ...body, updateMask: changed.join(",") });
      if (!cuts(body.maxAge, stream.maxAge, current.age) && !cuts(body.maxBytes, stream.maxBytes, current.bytes)) return save();
      const text = `${stream.name} has ${contents(current)}. The oldest exceed the new limits and are discarded. This cannot be undone.`;
      if (!(await confirmDialog({ title: "Discard the oldest messages?", text, action: "Save and discard", submit: save })))
        throw new Error("Not saved: these limits would discard messages.");
    },
  });
}

/** @param {Stream} stream */
export function deleteStream(stream) {
  return confirmDialog({
    title: `Delete ${stream.name}?`,
    text: `This discards its ${contents(stream)}, disconnects its readers and ends its replays. It cannot be undone.`,
    action: "Delete",
    submit: async () => {
      await send("DELETE", streamPath(stream));
      toast(`Deleted ${stream.name}`);
    },
  });
}

/**
 * Whether a limit was lowered below its use.
 * @param {string | number | undefined} limit
 * @param {string} previous
 * @param {string | undefined} used
 */
function cuts(limit, previous, used) {
  return limit !== undefined && amount(limit) < Math.min(amount(previous), amount(used));
}

/** @param {Stream} stream */
function contents({ messages, bytes: size, age }) {
  return plural(messages, "message") + (messages ? ` (${bytes(size)}, up to ${duration(age ?? 0)} old)` : "");
}

/**
 * @param {Record<string, string>} texts
 * @param {boolean} isStored A stored stream needs an age limit; a new one has a default.
 */
function settingFields(texts, isStored) {
  const limitField = (/** @type {string} */ name, /** @type {Limit} */ { label, example }, /** @type {string} */ hint) =>
    textField({ name, label, hint, value: texts[name], attributes: { placeholder: example, required: isStored && name === "maxAge" } });
  return [
    descriptionField(texts.description),
    textArea({
      name: "mqttTopics",
      label: "Topic filters",
      value: texts.mqttTopics,
      hint: "One on each line. They apply to messages that are published from now on.",
      attributes: { rows: 2, class: "mono", required: true },
    }),
    limitField("maxAge", AGE, "Such as 30m, 12h or 7d."),
    limitField(
      "maxBytes",
      SIZE,
      "Such as 64MiB or 1GiB; if empty, what the disks can spare. At either limit, the oldest messages are discarded.",
    ),
  ];
}

/** @param {import("../../ui/form.js").Values} values */
function request(values) {
  const seconds = parseLimit(AGE, values("maxAge"));
  return {
    description: values("description"),
    mqttTopics: parseLines(values("mqttTopics")),
    maxAge: seconds && `${seconds}s`,
    maxBytes: parseLimit(SIZE, values("maxBytes")),
  };
}

/**
 * @param {Limit} limit
 * @param {string} text
 */
function parseLimit({ label, example, units }, text) {
  if (text.trim() === "") return undefined;
  const [, number, name] = /^(\d+) *(\w+)$/.exec(text.trim()) ?? [];
  const total = Number(number) * (Object.entries(units).find(([unit]) => unit === name)?.[1] ?? 0);
  if (total > 0 && Number.isSafeInteger(total)) return total;
  throw new Error(
    `${label}: expected a positive whole number and a unit (${Object.keys(units).join(", ")}), such as ${example}; found ${text}.`,
  );
}

/**
 * Exact, so that saving it changes nothing.
 * @param {Limit} limit
 * @param {string} value
 */
function limitText({ units }, value) {
  const total = amount(value);
  const [name, size] = Object.entries(units).find(([, size]) => total % size === 0) ?? ["", 1];
  return `${total / size}${name}`;
}
