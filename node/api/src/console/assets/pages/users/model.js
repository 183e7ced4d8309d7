// A user as the API has it.

import { path } from "../../app/api.js";
import { loadRoutes } from "../access/routes.js";
import { loginOf } from "../resources/connect.js";
import { href } from "../resources/kinds.js";

/**
 * @typedef {object} User
 * @property {string} id
 * @property {string} spaceId
 * @property {string} [name] Absent for the anonymous user.
 * @property {string} [description]
 * @property {string} [createdAt]
 * @property {import("../access/rules.js").Rule[]} [rules]
 * @property {string[]} [roles]
 * @property {Record<string, string>} [attributes]
 * @property {boolean} [disabled]
 * @property {import("../access/rules.js").Limits} [limits] From its roles.
 * @property {{id: string, createdAt?: string}[]} [passwords]
 */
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
 * The username needs a prefix unless the route of the plain listener leads to its space.
 * @param {import("../../app/page.js").Page} page
 * @param {Space} space
 * @param {string} name
 * @returns {Promise<import("../resources/connect.js").Login>}
 */
export async function loadLogin(page, space, name) {
  const routes = await loadRoutes(page);
  const route = routes.find(({ listener }) => listener === "mqtt") ?? routes.find(({ listener, serverName }) => !listener && !serverName);
  return { ...loginOf(space.kind, space.id), username: route?.spaceId === space.id ? name : `${space.id}/${name}` };
}
