// The issuers that ask a server to check a password: their settings, and a test login.

import { send } from "../../app/api.js";
import { dialog } from "../../ui/dialog.js";
import { h } from "../../ui/dom.js";
import { form, section, selectField, submitButton, textField } from "../../ui/form.js";
import { capitalize, count, dateTime } from "../../ui/format.js";
import { facts } from "../../ui/layout.js";
import { codeLines, pairLines } from "../../ui/lines.js";
import { BEARER_TOKEN, fieldOf, PASSWORD, referenceHint, requestOf, settingFact, TLS, USERNAME } from "../../ui/settings.js";
import { finding } from "../../ui/states.js";
import { issuerPath } from "./issuer-model.js";
import { ruleLines } from "./rules.js";

/** @typedef {import("../../ui/settings.js").Setting} Setting */
/** @typedef {import("./issuer-model.js").IssuerSpec} IssuerSpec */
/** @typedef {"http" | "mqtt"} ServiceKind */
/**
 * @typedef {object} TestResult
 * @property {keyof typeof DECISIONS} decision
 * @property {string} [reason]
 * @property {import("./rules.js").Rule[]} [rules]
 * @property {Record<string, string>} [attributes]
 * @property {string} [expiresAt]
 * @property {string} [duration]
 */

/** @type {Setting} */
const TIMEOUT = { path: "timeout", label: "Timeout", example: "5s" };

/** @type {Record<ServiceKind, {address: Setting[], security: Setting[], requests: Setting[]}>} */
const SETTINGS = {
  http: {
    address: [
      { path: "url", label: "URL", example: "https://example.org/mqtt/auth", required: true },
      {
        path: "reply",
        label: "Reply format",
        options: [
          ["EMQX", "EMQX"],
          ["STATUS", "mosquitto-go-auth: status"],
          ["JSON", "mosquitto-go-auth: json"],
          ["TEXT", "mosquitto-go-auth: text"],
        ],
      },
    ],
    security: [
      BEARER_TOKEN,
      USERNAME,
      PASSWORD,
      { path: "headers", label: "Headers", type: "pairs", hint: "One NAME=VALUE on each line." },
      ...TLS,
    ],
    requests: [
      {
        path: "request",
        label: "Request",
        options: [
          ["POST_JSON", "POST with JSON"],
          ["POST_FORM", "POST with a form"],
          ["GET", "GET with a query"],
        ],
      },
      {
        path: "fields",
        label: "Fields",
        type: "pairs",
        hint: "One NAME=TEMPLATE on each line, with ${username}, ${password}, ${clientid} or ${peerhost}. Default: the first three.",
      },
      TIMEOUT,
      { path: "cache", label: "Cache", example: "60s", hint: "How long a node remembers an accepted login." },
      { path: "cacheOnError", label: "Cache on error", example: "0s", hint: "The same while the service fails." },
    ],
  },
  mqtt: {
    address: [
      {
        path: "url",
        label: "URL",
        example: "mqtts://HOST:8883",
        hint: "It checks a user’s first login. The password is then stored here as a hash.",
        required: true,
      },
    ],
    security: TLS,
    requests: [TIMEOUT],
  },
};

/** @type {[string, string][]} */
const LOGIN_FIELDS = [
  ["username", "Username"],
  ["clientid", "Client ID"],
];

const DECISIONS = /** @type {const} */ ({
  ACCEPTED: ["ok", "Accepted"],
  REFUSED: ["warning", "Refused"],
  FAILED: ["error", "Failed; a client would be told to retry"],
});

/**
 * @param {string} kind
 * @returns {kind is ServiceKind}
 */
export function isService(kind) {
  return kind in SETTINGS;
}

/**
 * @param {ServiceKind} kind
 * @param {IssuerSpec} spec
 */
export function serviceFields(kind, spec) {
  const { address, security, requests } = SETTINGS[kind];
  const stored = spec[kind];
  const fields = (/** @type {Setting[]} */ settings) =>
    settings.map((setting) => fieldOf({ ...setting, path: `${kind}.${setting.path}` }, spec));
  return [
    fields(address),
    kind === "http" && selectField({ name: "loginField", label: "Login name from", value: spec.loginField, options: LOGIN_FIELDS }),
    section("Authentication and TLS", referenceHint(), fields(security)),
    section("Requests", fields(requests)),
    stored && h("p", { class: "hint" }, "*** stands for a stored secret. If you change the URL or the CA, enter the secrets again."),
  ];
}

/**
 * @param {ServiceKind} kind
 * @param {import("../../ui/form.js").Values} values
 */
export function serviceOf(kind, values) {
  return requestOf(Object.values(SETTINGS[kind]).flat(), (path) => values(`${kind}.${path}`));
}

/**
 * @param {ServiceKind} kind
 * @param {IssuerSpec} spec
 */
export function serviceFacts(kind, spec) {
  const settings = Object.values(SETTINGS[kind]).flat();
  return facts(settings.map((setting) => settingFact(setting, spec[kind] ?? {})));
}

/** @param {import("./issuer-model.js").Issuer} issuer */
export function testLoginDialog({ spaceId, name, spec }) {
  const result = h("div", { class: "stack", "aria-live": "polite" });
  const login = form({
    fields: [
      textField({ name: "username", label: "Username" }),
      textField({ name: "password", label: "Password", attributes: { type: "password", autocomplete: "new-password", required: true } }),
      spec.http && textField({ name: "clientId", label: "Client ID" }),
    ],
    footer: submitButton("Test"),
    submit: async (values) => {
      result.replaceChildren();
      const body = { username: values("username"), password: values("password"), clientId: values("clientId") };
      result.replaceChildren(...testResult(await send("POST", `${issuerPath(spaceId, name)}:test`, body)));
    },
  });
  dialog("Test a login", h("p", {}, "This asks the server as a client’s login would, and stores nothing."), login, result);
}

/** @param {TestResult} result */
function testResult({ decision, reason = "", rules, attributes, expiresAt, duration = "0s" }) {
  const [tone, summary] = DECISIONS[decision];
  const details = facts([
    rules && ["Rules", codeLines(ruleLines(rules))],
    attributes && ["Attributes", codeLines(pairLines(attributes))],
    expiresAt !== undefined && ["Expires", dateTime(expiresAt)],
    ["Response time", `${count(Math.round(parseFloat(duration) * 1000))} ms`],
  ]);
  return [finding(tone, summary, capitalize(reason)), details];
}
