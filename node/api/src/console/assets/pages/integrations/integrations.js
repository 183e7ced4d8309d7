// The integrations of a folder, or of one registry or broker, with their health and backlog.

import { can } from "../../app/session.js";
import { button } from "../../ui/button.js";
import { count, duration } from "../../ui/format.js";
import { badge, card, code, link, pageHeader, twoLines } from "../../ui/layout.js";
import { POLL_MS } from "../../ui/live.js";
import { pagedTable } from "../../ui/table.js";
import { loadFolders } from "../resources/folders.js";
import { ifFound, sortedPage, toSpace } from "../resources/kinds.js";
import { loadSpaces } from "../spaces.js";
import { createIntegration } from "./editing.js";
import { integrationHref, loadStatus, stateBadge, TARGET_NAMES, targetOf } from "./model.js";

/** @typedef {import("../../app/page.js").Page} Page */
/** @typedef {import("../resources/kinds.js").Space} Space */
/** @typedef {import("./model.js").Integration} Integration */

/** Each row costs a request for its status at every poll. */
const PAGE_SIZE = 20;

/** @param {Page} page */
export async function integrationsPage(page) {
  const folders = await loadFolders(page);
  const list = integrationsTable(page, () => ({ folderId: folders.current() }));
  const header = pageHeader({
    title: "Integrations",
    description: "Forward messages to a webhook, Kafka, PostgreSQL or another broker.",
    actions: createButton(() => createInAnySpace(page)),
  });
  return [header, folders.filter(list.reset), card({}, list.element)];
}

/**
 * @param {Page} page
 * @param {Space} space
 */
export function integrationsCard(page, space) {
  const list = integrationsTable(page, () => ({ [`${space.kind.noun}Id`]: space.id }));
  return card({ title: "Integrations", actions: createButton(() => createIntegration([space])) }, list.element);
}

/** @param {() => unknown} create */
function createButton(create) {
  return can("change") && button("Create integration", create, { kind: "primary", icon: "plus" });
}

/**
 * @param {Page} page
 * @param {() => Record<string, string>} scope
 */
function integrationsTable(page, scope) {
  const withStatus = async (/** @type {Integration} */ row) => ({ ...row, status: await ifFound(loadStatus(page, row.id)) });
  return pagedTable(page, {
    label: "Integrations",
    every: POLL_MS,
    load: async (pageToken) => {
      /** @type {{integrations?: Integration[], nextPageToken?: string}} */
      const { integrations = [], nextPageToken } = await page.get("/mainstay/v1/integrations", {
        ...scope(),
        pageSize: PAGE_SIZE,
        pageToken,
      });
      return sortedPage(await Promise.all(integrations.map(withStatus)), pageToken, nextPageToken);
    },
    key: (row) => row.id,
    empty: {
      title: "No integrations yet",
      text: "An integration delivers each matching message at least once, and keeps a backlog while its target is down.",
      icon: "integration",
    },
    columns: [
      { title: "Name", cell: (row) => twoLines(link(integrationHref(row.id), row.name), row.description) },
      { title: "State", cell: (row) => stateBadge(row.status) },
      { title: "Target", cell: (row) => twoLines(TARGET_NAMES[targetOf(row).kind], code(targetOf(row).address)) },
      {
        title: "Backlog",
        kind: "number",
        cell: ({ status }) => twoLines(count(status?.backlogMessages), status?.backlogAge && `oldest ${duration(status.backlogAge)}`),
      },
      {
        title: "Dead letters",
        kind: "number",
        cell: ({ status }) => (status?.deadLetters ? badge(count(status.deadLetters), "warning") : 0),
      },
      { title: "Delivered", kind: "number", cell: (row) => count(row.status?.delivered) },
    ],
  });
}

/** @param {Page} page */
async function createInAnySpace(page) {
  const spaces = await loadSpaces(page);
  if (spaces.length === 0) throw new Error("Create a registry or a broker first: an integration forwards its messages.");
  await createIntegration(spaces.map(toSpace));
}
