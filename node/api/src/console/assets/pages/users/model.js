// A user as the API has it, and its rules as the command line writes them.

import { path } from "../../app/api.js";
import { parseLines } from "../../ui/lines.js";
import { loginOf } from "../resources/connect.js";
import { href } from "../resources/kinds.js";

/** @typedef {{effect?: string, action?: string, filter?: string}} Rule */
/**
 * @typedef {object} User
 * @property {string} id
 * @property {string} spaceId
 * @property {string} [name] Absent for the anonymous user.
 * @property {string} [description]
 * @property {string} [createdAt]
 * @property {Rule[]} [rules]
 * @property {string[]} [roles]
 * @property {Record<string, string>} [attributes]
 * @property {boolean} [disabled]
 * @property {{maxConnections?: string, messagesPerSecond?: string, bytesPerSecond?: string}} [limits] From its roles.
 * @property {{id: string, createdAt?: string}[]} [passwords]
 */
/** @typedef {{name: string, description?: string, rules?: Rule[]}} Role */
/** @typedef {import("../resources/kinds.js").Space} Space */

/** @param {string} id */
export function userPath(id) {
  return path`/mainstay/v1/users/${id}`;
}

/**
 * @param {Space} space
 * @param {User} user
 */
export function userHref(space, user) {
  return href(space.kind, space.id) + path`/users/${user.id}`;
}

/** @param {User} user */
export function userName(user) {
  return user.name ?? "Anonymous user";
}

/**
 * With the prefix, a username works without a route.
 * @param {Space} space
 * @param {User} user
 */
export function userLogin(space, user) {
  return { ...loginOf(space.kind, space.id), username: `${space.id}/${user.name ?? ""}` };
}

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
    const [, effect, action, filter] = /^(allow|deny)\s+(publish|read|all|join)\s+(.+)$/i.exec(line) ?? [];
    if (!effect || !action)
      throw new Error(`Rule ${index + 1}: expected allow or deny, then publish, read or all, then a topic filter; or join and a group.`);
    return { effect: effect.toUpperCase(), action: action.toUpperCase(), filter };
  });
}
