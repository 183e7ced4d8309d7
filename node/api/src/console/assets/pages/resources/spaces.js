// The list of registries or brokers, with their usage.

import { can } from "../../app/session.js";
import { createButton } from "../../ui/button.js";
import { filterBar, searchField } from "../../ui/form.js";
import { bytes, capitalize, count, NONE, rate } from "../../ui/format.js";
import { badge, card, code, link, pageHeader, twoLines } from "../../ui/layout.js";
import { POLL_MS } from "../../ui/live.js";
import { amount, matching } from "../../ui/sorting.js";
import { unlessSearched } from "../../ui/states.js";
import { pagedTable } from "../../ui/table.js";
import { MAX_SPACES } from "../spaces.js";
import { createResource } from "./editing.js";
import { folderField, loadFolderIds, proposedFolder } from "./folders.js";
import { href, nameOf, REGISTRY } from "./kinds.js";

/** @typedef {import("../../app/page.js").Page} Page */
/** @typedef {import("./kinds.js").Kind} Kind */
/** @typedef {import("./kinds.js").Resource} Resource */
/** @typedef {import("../spaces.js").Space} Usage */
/** @typedef {Resource & {usage: Usage | undefined}} Row */

/** The API lists one folder at a time, and a browser limits its pending requests. */
const FOLDERS_AT_ONCE = 20;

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
    const folderIds = await loadFolderIds(page);
    const create = () =>
      can("change") && createButton(kind.noun, () => createResource(page, kind, { folderId: proposedFolder(page, folderIds) }));
    const list = pagedTable(page, {
      label: capitalize(kind.plural),
      every: POLL_MS,
      load: loader(page, kind, folderIds),
      key: (row) => row.id,
      sortedBy: "Name",
      empty: unlessSearched(page, "search", { title: `No ${kind.plural} yet`, text: nextStep, icon: kind.noun, action: create() }),
      columns: [
        {
          title: "Name",
          sort: nameOf,
          cell: (row) => twoLines([link(href(kind, row.id), nameOf(row)), " ", disabledBadge(row)], row.description),
        },
        folderIds.length > 1 && { title: "Folder", sort: (row) => row.folderId, cell: (row) => row.folderId },
        { title: "ID", minor: true, cell: (row) => code(row.id) },
        usageColumn("Connections", "connections", count),
        usageColumn("Sessions", "sessions", count),
        usageColumn("Messages", "messagesPerSecond", rate),
        usageColumn("Queued", "queuedBytes", bytes),
      ],
    });
    return [
      pageHeader({ title: capitalize(kind.plural), description, actions: create() }),
      filterBar(page, list.reset, searchField(page, "search", "Name or ID"), folderField(page, folderIds)),
      card({}, list.element),
    ];
  };
}

/** @param {Resource} space */
export function disabledBadge(space) {
  return space.status === "DISABLED" && badge("Disabled", "warning");
}

/**
 * Returns a function that loads the rows. It lists a folder again only when the usage shows a change of its spaces.
 * @param {Page} page
 * @param {Kind} kind
 * @param {string[]} folderIds
 */
function loader(page, kind, folderIds) {
  /** @type {Map<string, {version: string, spaces: Resource[]}>} */
  const folders = new Map();
  return async () => {
    const folder = page.param("folder");
    /** @type {import("../spaces.js").Usage} */
    const { usages = [], missingNodes } = await page.get("/mainstay/v1/usage", { folderId: folder, limit: MAX_SPACES });
    const byFolder = Map.groupBy(usages, (usage) => usage.folderId ?? "");
    const shown = folder ? [folder] : [...new Set([...folderIds, ...byFolder.keys()])];
    /** @param {string} folderId */
    async function update(folderId) {
      const version = (byFolder.get(folderId) ?? [])
        .flatMap((usage) => (usage.kind === kind.noun ? [`${usage.id} ${usage.name}`] : []))
        .sort()
        .join();
      if (folders.get(folderId)?.version === version) return;
      const isEmpty = !version && usages.length < MAX_SPACES;
      folders.set(folderId, { version, spaces: isEmpty ? [] : await page.getAll(kind.api, kind.plural, { folderId }) });
    }
    for (let start = 0; start < shown.length; start += FOLDERS_AT_ONCE)
      await Promise.all(shown.slice(start, start + FOLDERS_AT_ONCE).map(update));
    const byId = new Map(usages.map((usage) => [usage.id, usage]));
    const rows = shown.flatMap((id) => folders.get(id)?.spaces ?? []).map((space) => ({ ...space, usage: byId.get(space.id) }));
    return { rows: matching(rows, page.param("search"), (row) => [row.name, row.id, row.description]), missingNodes };
  };
}

/**
 * @param {string} title
 * @param {keyof Usage} field
 * @param {(value: import("../../ui/format.js").Numeric) => string} format
 * @returns {import("../../ui/table.js").Column<Row>}
 */
function usageColumn(title, field, format) {
  return { title, kind: "number", sort: ({ usage }) => amount(usage?.[field]), cell: ({ usage }) => (usage ? format(usage[field]) : NONE) };
}
