// The registries and brokers that the token may read: choosing one, and naming one so that tenants cannot be confused.

import { selectField } from "../ui/form.js";
import { capitalize, NONE } from "../ui/format.js";
import { link, twoLines } from "../ui/layout.js";
import { sorted } from "../ui/sorting.js";

/**
 * @typedef {object} Space `SpaceUsage` of the API.
 * @property {string} id
 * @property {string} kind
 * @property {string} [name]
 * @property {string} [folderId]
 * @property {string | undefined} [tenant] Its folder, if the token sees several.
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

/** So that Users, Roles and Topics stay in the same space. */
let lastChoice = "";

/**
 * The busiest first.
 * @param {import("../app/page.js").Page} page
 * @returns {Promise<Usage>}
 */
export function loadUsage(page) {
  return page.get("/mainstay/v1/usage", { limit: MAX_SPACES });
}

/**
 * The busiest first. It includes the one that the URL names, even if that is not among the busiest.
 * @param {import("../app/page.js").Page} page
 * @returns {Promise<Space[]>}
 */
export async function loadSpaces(page) {
  const spaces = withTenants((await loadUsage(page)).usages ?? []);
  const id = page.param("space");
  return !id || spaces.some((space) => space.id === id) ? spaces : [...spaces, { id, kind: "" }];
}

/** @param {Space[]} spaces */
export function withTenants(spaces) {
  const isShared = new Set(spaces.map((space) => space.folderId)).size > 1;
  return spaces.map((space) => ({ ...space, tenant: isShared ? space.folderId : undefined }));
}

/**
 * A function that returns the space of the URL: at first the one last chosen, or else the busiest. Nothing if there are none.
 * @param {import("../app/page.js").Page} page
 * @param {Space[]} spaces
 */
export function chooseSpace(page, spaces) {
  const initial = spaces.find(({ id }) => id === lastChoice) ?? spaces[0];
  if (!initial) return undefined;
  const chosen = () => spaces.find(({ id }) => id === page.param("space")) ?? initial;
  page.setQuery({ space: chosen().id });
  page.signal.addEventListener("abort", () => (lastChoice = chosen().id));
  return chosen;
}

/**
 * The filter `space`; nothing if there is no choice.
 * @param {import("../app/page.js").Page} page
 * @param {Space[]} spaces
 * @param {string} [all] The label of the choice of none, if that is allowed.
 */
export function spaceField(page, spaces, all) {
  const options = spaceOptions(spaces);
  if (all) options.unshift(["", all]);
  return spaces.length > 1 && selectField({ name: "space", label: spaceNoun(spaces), value: page.param("space"), options });
}

/**
 * The options of a required field. None of several is preselected, since it could be another tenant's.
 * @param {Space[]} spaces
 * @returns {[string, string][]}
 */
export function requiredChoice(spaces) {
  return spaces.length > 1 ? [["", "Choose a registry or broker"], ...spaceOptions(spaces)] : spaceOptions(spaces);
}

/**
 * @param {Space[]} spaces
 * @returns {[string, string][]}
 */
function spaceOptions(spaces) {
  const label = (/** @type {Space} */ { id, name, kind, tenant }) =>
    kind ? `${name || id} (${kind}${tenant ? ` in ${tenant}` : ""})` : id;
  return sorted(spaces, label, false).map((space) => [space.id, label(space)]);
}

/** @param {Space[]} spaces */
export function spaceNoun(spaces) {
  const kinds = new Set(spaces.map(({ kind }) => kind));
  return kinds.size === 1 && spaces[0]?.kind ? capitalize(spaces[0].kind) : "Registry or broker";
}

/**
 * Such as `plant (acme)`. Names are unique only within a folder.
 * @param {{id: string, name?: string | undefined, tenant?: string | undefined}} space
 */
export function spaceTitle({ id, name, tenant }) {
  return `${name || id}${tenant ? ` (${tenant})` : ""}`;
}

/**
 * @param {Space[]} spaces
 * @param {string} id
 * @param {string} [name] For a space that is not among them.
 * @returns {Space}
 */
export function findSpace(spaces, id, name = "") {
  return spaces.find((space) => space.id === id) ?? { id, name, kind: "" };
}

/**
 * The column of a list that covers several spaces; nothing if there is only one.
 * @template {{spaceId?: string | undefined, spaceName?: string | undefined}} Row
 * @param {Space[]} spaces
 * @returns {import("../ui/table.js").Column<Row> | false}
 */
export function spaceColumn(spaces) {
  const spaceOf = (/** @type {Row} */ row) => findSpace(spaces, row.spaceId ?? "", row.spaceName);
  const cell = (/** @type {Space} */ { id, name, tenant }) => twoLines(name || id || NONE, tenant && `in ${tenant}`);
  return (
    spaces.length > 1 && {
      title: spaceNoun(spaces),
      short: "On",
      cell: (row) => cell(spaceOf(row)),
      sort: (row) => spaceTitle(spaceOf(row)),
    }
  );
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
