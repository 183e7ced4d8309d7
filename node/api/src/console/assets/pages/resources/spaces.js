// The list of a folder's registries or brokers, with their usage.

import { can } from "../../app/session.js";
import { button } from "../../ui/button.js";
import { bytes, capitalize, count, NONE, rate } from "../../ui/format.js";
import { badge, card, code, link, pageHeader, twoLines } from "../../ui/layout.js";
import { POLL_MS } from "../../ui/live.js";
import { PAGE_SIZE, pagedTable } from "../../ui/table.js";
import { MAX_SPACES } from "../spaces.js";
import { createResource } from "./editing.js";
import { loadFolders } from "./folders.js";
import { href, nameOf, REGISTRY, sortedPage } from "./kinds.js";

/** @typedef {import("./kinds.js").Kind} Kind */
/** @typedef {import("../spaces.js").Space} Usage */
/** @typedef {import("./kinds.js").Resource & {usage: Usage | undefined}} Row */

/**
 * @param {Kind} kind
 * @returns {import("../../app/router.js").Render}
 */
export function spacesPage(kind) {
  const [description, nextStep] =
    kind === REGISTRY
      ? ["Groups of devices, each with its own login and fixed topics.", "Create a registry, then add its devices."]
      : ["Namespaces whose clients choose their own topics.", "Create a broker, then add a user for each application or device."];
  return async (page) => {
    const folders = await loadFolders(page);
    const create = () => createResource(page, kind, { folderId: folders.current() });
    const createButton = () => can("change") && button(`Create ${kind.noun}`, create, { kind: "primary", icon: "plus" });
    const list = pagedTable(page, {
      label: capitalize(kind.plural),
      every: POLL_MS,
      load: (pageToken) => load(page, kind, folders.current(), pageToken),
      key: (row) => row.id,
      empty: { title: `No ${kind.plural} yet`, text: nextStep, icon: kind.noun, action: createButton() },
      columns: [
        { title: "Name", cell: (row) => twoLines([link(href(kind, row.id), nameOf(row)), " ", disabledBadge(row)], row.description) },
        { title: "ID", cell: (row) => code(row.id) },
        usageColumn("Connections", (usage) => count(usage.connections)),
        usageColumn("Sessions", (usage) => count(usage.sessions)),
        usageColumn("Messages", (usage) => rate(usage.messagesPerSecond)),
        usageColumn("Queued", (usage) => bytes(usage.queuedBytes)),
      ],
    });
    const header = pageHeader({ title: capitalize(kind.plural), description, actions: createButton() });
    return [header, folders.filter(list.reset), card({}, list.element)];
  };
}

/** @param {import("./kinds.js").Resource} space */
export function disabledBadge(space) {
  return space.status === "DISABLED" && badge("Disabled", "warning");
}

/**
 * @param {import("../../app/page.js").Page} page
 * @param {Kind} kind
 * @param {string} folderId
 * @param {string} pageToken
 */
async function load(page, kind, folderId, pageToken) {
  /** @type {[{registries?: Row[], brokers?: Row[], nextPageToken?: string}, {usages?: Usage[], missingNodes?: string[]}]} */
  const [{ registries, brokers, nextPageToken }, { usages, missingNodes }] = await Promise.all([
    page.get(kind.api, { folderId, pageSize: PAGE_SIZE, pageToken }),
    page.get("/mainstay/v1/usage", { folderId, limit: MAX_SPACES }),
  ]);
  const rows = (registries ?? brokers)?.map((space) => ({ ...space, usage: usages?.find(({ id }) => id === space.id) }));
  return { ...sortedPage(rows, pageToken, nextPageToken), missingNodes };
}

/**
 * @param {string} title
 * @param {(usage: Usage) => string} format
 * @returns {import("../../ui/table.js").Column<Row>}
 */
function usageColumn(title, format) {
  return { title, kind: "number", cell: ({ usage }) => (usage ? format(usage) : NONE) };
}
