// The registries and brokers that the token may read, for pages that show one of them at a time.

import { selectField } from "../ui/form.js";
import { link } from "../ui/layout.js";

/**
 * @typedef {object} Space `SpaceUsage` of the API.
 * @property {string} id
 * @property {string} kind
 * @property {string} [name]
 * @property {string} [connections]
 * @property {string} [sessions]
 * @property {number} [messagesPerSecond]
 * @property {number} [receivedBytesPerSecond]
 * @property {number} [sentBytesPerSecond]
 * @property {string} [queuedBytes]
 * @property {string} [retainedBytes]
 */
/** @typedef {{usages?: Space[], missingNodes?: string[]}} Usage */

/** The most that ListUsage returns. */
export const MAX_SPACES = 1000;

/**
 * The busiest first.
 * @param {import("../app/page.js").Page} page
 * @returns {Promise<Usage>}
 */
export function loadUsage(page, limit = MAX_SPACES) {
  return page.get("/mainstay/v1/usage", { limit });
}

/**
 * The busiest first. It includes the one that the URL names, even if that is not among the busiest.
 * @param {import("../app/page.js").Page} page
 * @returns {Promise<Space[]>}
 */
export async function loadSpaces(page) {
  const { usages = [] } = await loadUsage(page);
  const id = page.param("space");
  return !id || usages.some((space) => space.id === id) ? usages : [...usages, { id, kind: "" }];
}

/**
 * The filter `space`.
 * @param {import("../app/page.js").Page} page
 * @param {Space[]} spaces
 * @param {string} [all] The label of the choice of none, if that is allowed.
 */
export function spaceField(page, spaces, all) {
  /** @type {[string, string][]} */
  const options = spaces.map(({ id, name, kind }) => [id, name ? `${name} (${kind})` : id]);
  options.sort((a, b) => a[1].localeCompare(b[1]));
  if (all) options.unshift(["", all]);
  return selectField({ name: "space", label: "Registry or broker", value: page.param("space"), options });
}

/** @returns {import("../ui/states.js").Empty} */
export function noSpaces() {
  return {
    icon: "registry",
    title: "No registries or brokers yet",
    text: [
      "Clients connect to a ",
      link("#/registries", "registry"),
      " of devices, or to a ",
      link("#/brokers", "broker"),
      " with free topics.",
    ],
  };
}
