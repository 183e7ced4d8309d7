// The integrations of all folders, or of one registry or broker, with their health and backlog.

import { MAX_PAGE_SIZE } from "../../app/page.js";
import { can } from "../../app/session.js";
import { createButton } from "../../ui/button.js";
import { h } from "../../ui/dom.js";
import { filterBar, searchField, toolbar } from "../../ui/form.js";
import { count, duration } from "../../ui/format.js";
import { card, link, pageHeader, twoLines } from "../../ui/layout.js";
import { POLL_MS } from "../../ui/live.js";
import { amount, matching } from "../../ui/sorting.js";
import { unlessSearched } from "../../ui/states.js";
import { pagedTable } from "../../ui/table.js";
import { folderField, loadFolderIds } from "../resources/folders.js";
import { loadSpaces, spaceColumn } from "../spaces.js";
import { createIntegration } from "./editing.js";
import { integrationHref, stateBadge, stateOf, TARGET_NAMES, targetOf } from "./model.js";

/** @typedef {import("../../app/page.js").Page} Page */
/** @typedef {import("./model.js").Integration} Integration */
/** @typedef {import("./model.js").Status} Status */
/** @typedef {Integration & {spaceId: string | undefined, status: Status | undefined}} Row */

const TONE_ORDER = ["error", "warning", "neutral", "ok"];

/** @param {Page} page */
export async function integrationsPage(page) {
  const [folderIds, spaces] = await Promise.all([loadFolderIds(page), loadSpaces(page)]);
  const list = integrationsTable(page, spaces, () => ({ folderId: page.param("folder") }));
  const header = pageHeader({
    title: "Integrations",
    description: "Forward messages to a webhook, Kafka, PostgreSQL or another broker, or transform and republish them.",
    actions: can("change") && createButton("integration", () => createIntegration(spaces)),
  });
  return [header, filterBar(page, list.reset, search(page), folderField(page, folderIds)), card({}, list.element)];
}

/**
 * @param {Page} page
 * @param {import("../resources/kinds.js").Space} space
 */
export function integrationsList(page, space) {
  const list = integrationsTable(page, [], () => ({ [`${space.kind.noun}Id`]: space.id }));
  const create = () => createIntegration([{ ...space, kind: space.kind.noun }]);
  return [toolbar(filterBar(page, list.reset, search(page)), can("change") && createButton("integration", create)), card({}, list.element)];
}

/** @param {Page} page */
function search(page) {
  return searchField(page, "integration", "Name, target or topic");
}

/**
 * @param {Page} page
 * @param {import("../spaces.js").Space[]} spaces Those that the list covers, if they are several.
 * @param {() => Record<string, string>} scope
 */
function integrationsTable(page, spaces, scope) {
  const texts = (/** @type {Row} */ row) => [
    row.name,
    row.description,
    targetOf(row).address,
    TARGET_NAMES[targetOf(row).kind],
    ...(row.mqttTopics ?? []),
  ];
  return pagedTable(page, {
    label: "Integrations",
    every: POLL_MS,
    load: async (pageToken) => {
      const query = { ...scope(), withStatus: true, pageSize: MAX_PAGE_SIZE, pageToken };
      /** @type {{integrations?: Integration[], statuses?: Status[], nextPageToken?: string}} */
      const { integrations = [], statuses, nextPageToken } = await page.get("/mainstay/v1/integrations", query);
      const rows = integrations.map((row, index) => ({ ...row, spaceId: row.registryId ?? row.brokerId, status: statuses?.[index] }));
      return { rows: matching(rows, page.param("integration"), texts), nextPageToken };
    },
    key: (row) => row.id,
    sortedBy: "State",
    empty: unlessSearched(page, "integration", {
      title: "No integrations yet",
      text: "An integration delivers each matching message at least once, and keeps a backlog while its target is down.",
      icon: "integration",
    }),
    columns: [
      { title: "Name", sort: (row) => row.name, cell: (row) => twoLines(link(integrationHref(row.id), row.name), row.description) },
      {
        title: "State",
        kind: "status",
        sort: (row) => `${TONE_ORDER.indexOf(stateOf(row.status)[1])} ${row.name}`,
        cell: (row) => stateBadge(row.status),
      },
      spaceColumn(spaces),
      {
        title: "Target",
        sort: (row) => TARGET_NAMES[targetOf(row).kind],
        cell: (row) => twoLines(TARGET_NAMES[targetOf(row).kind], h("span", { class: "clamped" }, targetOf(row).address)),
      },
      {
        title: "Backlog",
        kind: "number",
        sort: ({ status }) => amount(status?.backlogMessages),
        cell: ({ status }) => twoLines(count(status?.backlogMessages), status?.backlogAge && `oldest ${duration(status.backlogAge)}`),
      },
      {
        title: "Dead letters",
        kind: "number",
        sort: ({ status }) => amount(status?.deadLetters),
        cell: ({ status }) => count(status?.deadLetters),
      },
      {
        title: "Delivered",
        kind: "number",
        sort: ({ status }) => amount(status?.delivered),
        cell: ({ status }) => count(status?.delivered),
      },
    ],
  });
}
