// Registries, brokers and devices, whose APIs differ in little more than their addresses.

import { ApiError, path } from "../../app/api.js";
import { loadFolderIds } from "./folders.js";

/**
 * @typedef {object} Resource
 * @property {string} id
 * @property {string} [name]
 * @property {string} [description]
 * @property {string} [createdAt]
 * @property {string} [status]
 * @property {Record<string, string>} [labels]
 * @property {string} [folderId] Of a registry or broker.
 * @property {string} [registryId] Of a device.
 * @property {Record<string, string>} [topicAliases] Of a device.
 */
/**
 * `plural` is the route and the field of a list response. `contents` is what is deleted with a resource.
 * @typedef {{noun: "registry" | "broker" | "device", plural: string, api: string, contents: string}} Kind
 */
/** @typedef {Resource & {kind: Kind, tenant: string | undefined}} Space A registry or broker, with its folder if the token sees several. */

/** @type {Kind} */
export const REGISTRY = {
  noun: "registry",
  plural: "registries",
  api: "/iot-devices/v1/registries",
  contents: "devices, users, integrations, sessions and retained messages",
};
/** @type {Kind} */
export const BROKER = {
  noun: "broker",
  plural: "brokers",
  api: "/iot-broker/v1/brokers",
  contents: "users, integrations, sessions and retained messages",
};
/** @type {Kind} */
export const DEVICE = {
  noun: "device",
  plural: "devices",
  api: "/iot-devices/v1/devices",
  contents: "credentials, sessions and retained messages",
};

/**
 * @param {Kind} kind
 * @param {string | undefined} id
 */
export function apiPath(kind, id) {
  return kind.api + path`/${id}`;
}

/**
 * @param {Kind} kind
 * @param {string | undefined} id
 */
export function href(kind, id) {
  return path`#/${kind.plural}/${id}`;
}

/**
 * The API allows a resource without a name.
 * @param {Resource} resource
 */
export function nameOf(resource) {
  return resource.name || resource.id;
}

/**
 * @param {import("../../app/page.js").Page} page
 * @param {Kind} kind
 * @param {string | undefined} id
 * @returns {Promise<Space>}
 */
export async function loadSpace(page, kind, id) {
  /** @type {[Resource, string[]]} */
  const [space, folderIds] = await Promise.all([page.get(apiPath(kind, id)), loadFolderIds(page)]);
  return { ...space, kind, tenant: folderIds.length > 1 ? space.folderId : undefined };
}

/**
 * @param {import("../spaces.js").Space} usage
 * @returns {Space}
 */
export function toSpace({ id, name = "", kind, tenant }) {
  return { id, name, tenant, kind: kind === BROKER.noun ? BROKER : REGISTRY };
}

/**
 * Resolves to `undefined` if the API does not know the resource.
 * @template T
 * @param {Promise<T>} request
 */
export async function ifFound(request) {
  try {
    return await request;
  } catch (error) {
    if (error instanceof ApiError && error.status === 404) return undefined;
    throw error;
  }
}
