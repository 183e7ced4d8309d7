// An integration and its status as the API has them.

import { path } from "../../app/api.js";
import { badge } from "../../ui/layout.js";

/** @typedef {Record<string, unknown>} Settings */
/** @typedef {"webhook" | "kafka" | "postgres" | "mqtt" | "republish"} TargetKind */
/**
 * @typedef {object} Integration
 * @property {string} id
 * @property {string} name
 * @property {string} [registryId]
 * @property {string} [brokerId]
 * @property {string} [description]
 * @property {string} [createdAt]
 * @property {string[]} [mqttTopics]
 * @property {boolean} [connectionEvents]
 * @property {string} [transform]
 * @property {Partial<Record<TargetKind, Settings>>} [target]
 * @property {Settings} [delivery]
 * @property {boolean} [paused]
 * @property {boolean} [export] It runs a data stream export, and is changed through that.
 */
/**
 * @typedef {object} Status
 * @property {"RUNNING" | "RETRYING" | "PAUSED"} [state]
 * @property {string} [node]
 * @property {string[]} [nodes]
 * @property {string} [lastError]
 * @property {string} [lastErrorAt]
 * @property {string} [backlogMessages]
 * @property {string} [backlogBytes]
 * @property {string} [backlogLimitBytes]
 * @property {string} [backlogAge]
 * @property {boolean} [holdsPublishers]
 * @property {string} [deadLetters]
 * @property {string} [delivered]
 * @property {string} [skippedRows]
 * @property {string} [expired]
 * @property {string} [filtered]
 * @property {string} [dropped]
 * @property {boolean} [deadLettersFull]
 * @property {string} [protocol]
 * @property {"ACCEPTED" | "DENIED" | "UNSUPPORTED"} [origins]
 * @property {string} [stateTopic]
 * @property {string} [clockDifferenceSeconds]
 * @property {string} [stall]
 * @property {import("./replay.js").Replay} [replay]
 */

/** @type {Record<TargetKind, string>} */
export const TARGET_NAMES = { webhook: "Webhook", kafka: "Kafka", postgres: "PostgreSQL", mqtt: "MQTT broker", republish: "Republish" };

/** @param {string} id */
export function integrationPath(id) {
  return path`/mainstay/v1/integrations/${id}`;
}

/** @param {string} id */
export function integrationHref(id) {
  return path`#/integrations/${id}`;
}

/**
 * @param {import("../../app/page.js").Page} page
 * @param {string} id
 * @returns {Promise<Status>}
 */
export function loadStatus(page, id) {
  return page.get(`${integrationPath(id)}/status`);
}

/** @param {Integration} integration */
export function targetOf({ target = {} }) {
  // Only an export without a stream connection has no target.
  const kind = /** @type {TargetKind} */ (Object.keys(target)[0] ?? "kafka");
  const settings = target[kind] ?? {};
  return { kind, settings, address: String(settings.url ?? settings.bootstrapServers ?? "") };
}

/**
 * Green only if nothing is wrong: an integration whose target rejects every message is also RUNNING.
 * @param {Status | undefined} status
 * @returns {[text: string, tone: import("../../ui/layout.js").Tone]}
 */
export function stateOf(status) {
  if (!status?.state) return ["Unknown", "neutral"];
  if (status.state === "PAUSED") return ["Paused", "warning"];
  if (status.stall || status.deadLettersFull) return ["Stalled", "error"];
  if (status.state === "RETRYING") return ["Retrying", "error"];
  if (status.holdsPublishers) return ["Backlog full", "error"];
  if (status.deadLetters) return status.delivered || status.filtered ? ["Has dead letters", "warning"] : ["Failing", "error"];
  return ["Running", "ok"];
}

/** @param {Status | undefined} status */
export function stateBadge(status) {
  return badge(...stateOf(status));
}
