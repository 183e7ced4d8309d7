// Turns the description of a setting into its form field, its part of a request and its row of facts.

import { canOnAllFolders } from "../app/session.js";
import { h } from "./dom.js";
import { checkbox, selectField, textArea, textField } from "./form.js";
import { code } from "./layout.js";
import { codeLines, pairLines, parseLines, parsePairs } from "./lines.js";

/**
 * `path` is the setting's name in an update mask. A `flag` is a boolean; a `switch` is a message that is present or absent.
 * @typedef {object} Setting
 * @property {string} path
 * @property {string} label
 * @property {"secret" | "number" | "lines" | "pairs" | "pem" | "program" | "flag" | "switch"} [type] Default: one line of text.
 * @property {[string, string][]} [options]
 * @property {string} [hint]
 * @property {string} [example]
 * @property {boolean} [required]
 */

/** @type {Setting} */
export const USERNAME = { path: "username", label: "Username" };
/** @type {Setting} */
export const PASSWORD = { path: "password", label: "Password", type: "secret" };
/** @type {Setting} */
export const BEARER_TOKEN = { path: "bearerToken", label: "Bearer token", type: "secret" };
/** @type {Setting[]} */
export const TLS = [
  { path: "tls.caCertificate", label: "CA certificate", type: "pem", hint: "In PEM. Replaces the system’s CAs." },
  { path: "tls.clientCertificate", label: "Client certificate", type: "pem" },
  { path: "tls.clientKey", label: "Client key", type: "pem" },
];

/**
 * The stored value as its field has it. A secret is `***` or a reference.
 * @param {Setting} setting
 * @param {object} resource
 */
export function textOf({ path, type }, resource) {
  /** @type {any} */
  const value = path.split(".").reduce((/** @type {any} */ parent, name) => parent?.[name], resource);
  if (type === "flag" || type === "switch") return value ? "on" : "";
  if (type === "lines" || type === "pairs") return (type === "pairs" ? pairLines(value) : (value ?? [])).join("\n");
  // A text area has only line feeds.
  return String(value ?? "").replaceAll("\r\n", "\n");
}

/**
 * @param {Setting} setting
 * @param {object} resource
 */
export function fieldOf(setting, resource) {
  const { path: name, label, type, options, hint, example: placeholder, required } = setting;
  const field = { name, label, hint, value: textOf(setting, resource) };
  if (options) return selectField({ ...field, options });
  if (type === "flag" || type === "switch") return checkbox({ name, label, checked: field.value !== "" });
  if (type === "lines" || type === "pairs" || type === "pem")
    return textArea({ ...field, attributes: { rows: 2, class: "mono", required } });
  if (type === "program") return textArea({ ...field, attributes: { class: "mono", placeholder } });
  if (type === "secret") return secretField(field);
  return textField({ ...field, attributes: { type: type ?? "text", placeholder, required } });
}

/**
 * Hides what is typed, unless it is a reference.
 * @param {import("./form.js").Field} field
 */
export function secretField(field) {
  const typeOf = (/** @type {string} */ text) => (isReference(text) ? "text" : "password");
  const oninput = (/** @type {Event} */ event) => {
    const input = /** @type {HTMLInputElement} */ (event.currentTarget);
    input.type = typeOf(input.value);
  };
  return textField({ ...field, attributes: { type: typeOf(field.value ?? ""), autocomplete: "new-password", oninput } });
}

/** Only for those who may use a reference. */
export function referenceHint() {
  const text = ["Instead of a secret, ", code("${secret.NAME}"), " names a file in each node’s secrets directory."];
  return canOnAllFolders("administer") && h("p", { class: "hint" }, text);
}

/**
 * @param {Setting} setting
 * @param {object} resource
 * @returns {[string, import("./dom.js").Child] | false}
 */
export function settingFact(setting, resource) {
  const text = textOf(setting, resource);
  if (!text) return false;
  const { label, type, options } = setting;
  if (type === "pem" || type === "secret") return [label, isReference(text) ? code(text) : "Set"];
  if (type === "flag" || type === "switch") return [label, "Yes"];
  return [label, options?.find(([value]) => value === text)?.[1] ?? codeLines(text.split("\n"))];
}

/** @param {string} text */
function isReference(text) {
  return text.startsWith("${secret.");
}

/**
 * The part of a request that has these settings. An empty one is left out, which selects its default.
 * @param {Setting[]} settings
 * @param {import("./form.js").Values} values
 */
export function requestOf(settings, values) {
  /** @type {Record<string, any>} */
  const request = {};
  for (const setting of settings.filter(({ path }) => values(path) !== "")) {
    const names = setting.path.split(".");
    const last = names.pop() ?? "";
    names.reduce((parent, name) => (parent[name] ??= {}), request)[last] = parse(setting, values(setting.path));
  }
  return request;
}

/**
 * @param {Setting} setting
 * @param {string} text
 */
function parse({ type, label }, text) {
  if (type === "flag") return true;
  if (type === "switch") return {};
  if (type === "lines") return parseLines(text);
  if (type === "pairs") return parsePairs(text, label);
  return type === "secret" || type === "pem" || type === "program" ? text : text.trim();
}
