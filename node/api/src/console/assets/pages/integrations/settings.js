// The settings of an integration, described once for the forms, the requests and the page that shows them.

import { BEARER_TOKEN, PASSWORD, TLS, USERNAME } from "../../ui/settings.js";

/** @typedef {import("../../ui/settings.js").Setting} Setting */

/** @type {Record<import("./model.js").TargetKind, {address: Setting[], security: Setting[]}>} */
const TARGETS = {
  webhook: {
    address: [
      {
        path: "url",
        label: "URL",
        example: "https://example.org/iot",
        hint: "For a Yandex Cloud function, add ?integration=raw.",
        required: true,
      },
      {
        path: "format",
        label: "Format",
        hint: "Plain has the topic, the payload as JSON or text, and the publisher. Lines and array have only the payloads.",
        options: [
          ["", "Default (Yandex Cloud trigger)"],
          ["PLAIN", "Plain JSON"],
          ["LINES", "Lines"],
          ["ARRAY", "JSON array"],
          ["TRIGGER", "Yandex Cloud trigger"],
        ],
      },
    ],
    security: [
      BEARER_TOKEN,
      USERNAME,
      PASSWORD,
      { path: "signingSecret", label: "Signing secret", type: "secret", hint: "Signs each request with HMAC-SHA256." },
      { path: "headers", label: "Headers", type: "pairs", hint: "One NAME=VALUE on each line. To change one, enter all values." },
      ...TLS,
    ],
  },
  kafka: {
    address: [
      { path: "bootstrapServers", label: "Bootstrap servers", type: "lines", hint: "One HOST:PORT on each line.", required: true },
      { path: "topic", label: "Kafka topic", required: true },
      {
        path: "format",
        label: "Format",
        options: [
          ["", "Default (JSON)"],
          ["JSON", "JSON"],
          ["RAW", "Raw payload"],
        ],
      },
      { path: "disableIdempotence", label: "Disable the idempotent producer", type: "flag" },
      { path: "maxRequestBytes", label: "Request limit in bytes", type: "number", hint: "For Azure Event Hubs: 1046528." },
    ],
    security: [
      {
        path: "saslMechanism",
        label: "SASL mechanism",
        options: [
          ["", "Default"],
          ["SCRAM_SHA_512", "SCRAM-SHA-512"],
          ["SCRAM_SHA_256", "SCRAM-SHA-256"],
          ["PLAIN", "PLAIN"],
        ],
      },
      USERNAME,
      PASSWORD,
      { path: "tls", label: "Use TLS", type: "switch" },
      ...TLS,
      { path: "allowPlaintext", label: "Allow PLAIN without TLS", type: "flag" },
    ],
  },
  postgres: {
    address: [
      { path: "url", label: "URL", example: "postgres://USER@HOST:5432/DATABASE", required: true },
      { path: "table", label: "Table", hint: "Without columns, it is created if it is missing.", required: true },
      {
        path: "columns",
        label: "Columns",
        type: "lines",
        hint: "Of an existing table, one on each line. Each gets the payload’s field of that name.",
      },
    ],
    security: [PASSWORD, ...TLS],
  },
  mqtt: {
    address: [
      { path: "url", label: "URL", example: "mqtts://HOST:8883", required: true },
      { path: "inboundTopics", label: "Inbound topic filters", type: "lines", hint: "What to fetch from the other broker." },
      { path: "localPrefix", label: "Local prefix" },
      { path: "remotePrefix", label: "Remote prefix", hint: "Replaces the local prefix of a topic on the other broker." },
      { path: "maxMessagesPerSecond", label: "Outbound messages per second", type: "number", hint: "Default: no limit." },
    ],
    security: [{ path: "clientId", label: "Client ID" }, USERNAME, PASSWORD, ...TLS],
  },
  republish: { address: [], security: [] },
};

/** @type {Setting} */
export const TRANSFORM = {
  path: "transform",
  label: "jq program",
  type: "program",
  example: 'select(.payload.temp > 30) | .topic = "alerts/\\(.levels[1])"',
  hint: "Each result becomes a message, and needs a payload. The input has topic, levels, payload, time, client_id and username.",
};

/** @type {Setting[]} */
export const SOURCE = [
  { path: "mqttTopics", label: "Topic filters", type: "lines", hint: "One on each line. # is every message." },
  { path: "connectionEvents", label: "Forward connects and disconnects", type: "flag" },
];

/** @type {Setting[]} */
export const DELIVERY = [
  { path: "delivery.batchSize", label: "Batch size", type: "number", hint: "Messages in one request." },
  { path: "delivery.batchCutoff", label: "Batch cutoff", example: "0.5s", hint: "How long a batch waits to be filled." },
  { path: "delivery.retryAttempts", label: "Retry attempts", type: "number", hint: "Before dead letters. Default: no limit." },
  { path: "delivery.retryInterval", label: "Retry interval", example: "10s", hint: "Default: exponential backoff." },
  { path: "delivery.backlogBytes", label: "Backlog limit in bytes", type: "number" },
  {
    path: "delivery.fullBacklog",
    label: "When the backlog is full",
    options: [
      ["HOLD_PUBLISHERS", "Hold publishers"],
      ["DROP_OLDEST", "Drop the oldest messages"],
    ],
  },
];

/** @param {import("./model.js").TargetKind} kind */
export function targetSettings(kind) {
  const prefixed = (/** @type {Setting} */ setting) => ({ ...setting, path: `target.${kind}.${setting.path}` });
  return { address: TARGETS[kind].address.map(prefixed), security: TARGETS[kind].security.map(prefixed) };
}
