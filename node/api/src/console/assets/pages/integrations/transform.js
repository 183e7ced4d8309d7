// The part of an integration's form that edits its transform, and tries it on a typed or a live message.

import { path, send } from "../../app/api.js";
import { button } from "../../ui/button.js";
import { h } from "../../ui/dom.js";
import { section, textArea, textField } from "../../ui/form.js";
import { bytes, errorText } from "../../ui/format.js";
import { badge, code } from "../../ui/layout.js";
import { parseLines } from "../../ui/lines.js";
import { decodePayload, encodePayload, payloadView } from "../../ui/payload.js";
import { fieldOf } from "../../ui/settings.js";
import { notice } from "../../ui/states.js";
import { TRANSFORM } from "./settings.js";

/** @typedef {import("../../ui/dom.js").Child} Child */
/** @typedef {import("../topics/message.js").Message} Message */
/** @typedef {{registryId?: string | undefined, brokerId?: string | undefined}} Source */
/** @typedef {{topic?: string, payload?: string, retain?: boolean}} Result */

/**
 * It reads the source, the topic filters and the target from the form that it is in.
 * @param {{transform?: string, target?: object}} integration
 * @param {(spaceField: string) => Source} sourceOf
 */
export function transformEditor(integration, sourceOf) {
  const output = h("div", { role: "status" });
  let running = new AbortController();
  /** @type {{message: Message, text: string} | undefined} Its bytes and publisher are used until the payload is edited. */
  let captured;

  const onkeydown = (/** @type {Event} */ event) => {
    if (/** @type {KeyboardEvent} */ (event).key !== "Enter") return;
    // It would save the integration.
    event.preventDefault();
    void show(tryProgram);
  };
  const element = section(
    "Transform",
    fieldOf(TRANSFORM, integration),
    textField({ name: "sampleTopic", label: "Sample topic", attributes: { class: "mono", onkeydown } }),
    textArea({ name: "samplePayload", label: "Sample payload", attributes: { class: "mono", rows: 2 } }),
    h(
      "div",
      { class: "actions" },
      button("Try", () => show(tryProgram), { icon: "play" }),
      button("Use a live message", () => show(capture)),
    ),
    output,
  );
  element.open = Boolean(integration.transform);

  /** @param {string} name */
  function control(name) {
    return /** @type {HTMLTextAreaElement} */ (element.closest("form")?.elements.namedItem(name) ?? { value: "" });
  }

  /** @param {(source: Source, signal: AbortSignal) => Promise<Child>} action It replaces the one that is running. */
  async function show(action) {
    running.abort();
    const own = (running = new AbortController());
    element.closest("dialog")?.addEventListener("close", () => own.abort(), { signal: own.signal });
    const source = sourceOf(control("space").value);
    draw(null);
    try {
      if (!(source.registryId ?? source.brokerId)) throw new Error("Choose the source first.");
      const content = await action(source, own.signal);
      if (!own.signal.aborted) draw(content);
    } catch (error) {
      if (!own.signal.aborted) draw(notice("error", errorText(error)));
    }
  }

  /** @param {Child} content */
  function draw(content) {
    output.replaceChildren(...(content ? [h("div", { class: "stack" }, content)] : []));
  }

  /**
   * @param {Source} source
   * @param {AbortSignal} signal
   */
  async function capture(source, signal) {
    const filters = parseLines(control("mqttTopics").value);
    if (filters.length === 0) throw new Error("Enter a topic filter first.");
    const message = await nextMessage(source, filters, signal, () =>
      draw(notice("info", "Waiting for a message that matches the topic filters.")),
    );
    const { topic, payload = "", payloadBytes } = message;
    if (atob(payload).length < Number(payloadBytes ?? 0))
      throw new Error(`The message on ${topic} has ${bytes(payloadBytes)}, and live payloads are cut at 4 KiB. Paste it instead.`);
    control("sampleTopic").value = topic;
    const field = control("samplePayload");
    const text = decodePayload(payload);
    field.value = text ?? "";
    field.placeholder = text === null ? `${bytes(payloadBytes)} of binary data` : "";
    captured = { message, text: field.value };
    return tryProgram(source, signal);
  }

  /**
   * @param {Source} source
   * @param {AbortSignal} signal
   */
  async function tryProgram(source, signal) {
    const [topic, text] = [control("sampleTopic").value, control("samplePayload").value];
    if (!topic) throw new Error("Enter a sample topic, or use a live message.");
    const sample = captured?.text === text ? sampleOf(captured.message) : { payload: encodePayload(text) };
    const request = { ...source, ...sample, ...targetRules(), topic, transform: control(TRANSFORM.path).value || "." };
    /** @type {{results?: Result[], error?: string, warnings?: string[]}} */
    const { results, error, warnings = [] } = await send("POST", "/mainstay/v1/integrations:tryTransform", request, signal);
    const outcome = error
      ? [notice("error", h("strong", {}, "The message would become a dead letter."), h("div", {}, code(error)))]
      : (results?.map(resultView) ?? [notice("info", "No result: the message is filtered.")]);
    return [...warnings.map((warning) => notice("warning", "Warning: ", warning, ".")), ...outcome];
  }

  /** The settings of the target that decide which results it accepts. */
  function targetRules() {
    const kind = control("kind").value || Object.keys(integration.target ?? {})[0];
    if (kind === "webhook") return { webhookFormat: control("target.webhook.format").value || undefined };
    if (kind === "postgres") return { columns: parseLines(control("target.postgres.columns").value) };
    return { republish: kind === "republish" };
  }
  return element;
}

/** @param {Message} message */
function sampleOf({ payload, qos, username, deviceId, clientId, userProperties = [] }) {
  const properties = Object.fromEntries(userProperties.map(({ name = "", value = "" }) => [name, value]));
  return { payload, qos, username, deviceId, clientId, userProperties: properties };
}

/** @param {Result} result */
function resultView({ topic, payload, retain }) {
  return h("div", {}, h("p", {}, code(topic), " ", retain && badge("Retained")), payloadView({ payload }));
}

/**
 * @param {Source} source
 * @param {string[]} filters
 * @param {AbortSignal} signal
 * @param {() => unknown} listening Called once no later message is missed.
 */
async function nextMessage({ registryId, brokerId }, filters, signal, listening) {
  const address = path`/mainstay/v1/spaces/${registryId ?? brokerId}/topics:tail`;
  // A tail takes one filter.
  const filter = filters.length > 1 || filters[0] === "#" ? "" : filters[0];
  for (let cursor = ""; ; listening()) {
    /** @type {import("../topics/tail.js").Batch} */
    const batch = await send("POST", address, { filter, cursor }, signal);
    const found = batch.messages?.find(({ topic }) => filter || filters.some((one) => matches(one, topic)));
    if (found) return found;
    cursor = batch.cursor ?? "";
  }
}

/**
 * @param {string} filter
 * @param {string} topic
 */
function matches(filter, topic) {
  const [wanted, levels] = [filter.split("/"), topic.split("/")];
  const isPrefix = wanted.every((level, index) => level === "#" || level === levels[index] || (level === "+" && index < levels.length));
  return isPrefix && (wanted.at(-1) === "#" || wanted.length === levels.length);
}
