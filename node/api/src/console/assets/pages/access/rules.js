// Rules as the command line writes them, and the limits of a role.

import { textArea } from "../../ui/form.js";
import { byteRate, plural } from "../../ui/format.js";
import { parseLines } from "../../ui/lines.js";

/** @typedef {{effect?: string, action?: string, filter?: string}} Rule */
/** @typedef {{maxConnections?: string, messagesPerSecond?: string, bytesPerSecond?: string}} Limits */

/** @type {Record<string, string>} With the words of Mosquitto's ACL files. */
const ACTIONS = { publish: "PUBLISH", write: "PUBLISH", read: "READ", subscribe: "READ", all: "ALL", readwrite: "ALL", join: "JOIN" };
const RULE = new RegExp(`^(allow|deny)\\s+(${Object.keys(ACTIONS).join("|")})\\s+(.+)$`, "i");

/** @param {Rule[] | undefined} rules */
export function ruleLines(rules = []) {
  return rules.map(({ effect = "", action = "", filter = "" }) => `${effect.toLowerCase()} ${action.toLowerCase()} ${filter}`);
}

/**
 * @param {string} text
 * @returns {Rule[]}
 */
export function parseRules(text) {
  return parseLines(text).map((line, index) => {
    const [, effect, action, filter] = RULE.exec(line) ?? [];
    if (!effect || !action)
      throw new Error(`Rule ${index + 1}: expected allow or deny, then publish, read or all, then a topic filter; or join and a group.`);
    return { effect: effect.toUpperCase(), action: ACTIONS[action.toLowerCase()], filter };
  });
}

/**
 * @param {string} value
 * @param {string} hint
 */
export function rulesField(value, hint) {
  const attributes = { rows: 3, class: "mono", placeholder: "allow publish sensors/${username}/#" };
  return textArea({ name: "rules", label: "Rules", value, hint, attributes });
}

/** @param {Limits | undefined} limits */
export function limitsText(limits = {}) {
  const [connections, messages, bytes] = [limits.maxConnections, limits.messagesPerSecond, limits.bytesPerSecond].map(Number);
  const parts = [
    connections && plural(connections, "connection"),
    messages && `${plural(messages, "message")}/s`,
    bytes && byteRate(bytes),
  ];
  return parts.filter(Boolean).join(", ");
}
