// The groups of shared subscriptions.

import { path } from "../../app/api.js";
import { button } from "../../ui/button.js";
import { dialog } from "../../ui/dialog.js";
import { filterBar } from "../../ui/form.js";
import { bytes, count, duration, NONE } from "../../ui/format.js";
import { badge, card, code } from "../../ui/layout.js";
import { POLL_MS } from "../../ui/live.js";
import { emptyState, notice } from "../../ui/states.js";
import { PAGE_SIZE, pagedTable, table } from "../../ui/table.js";
import { loadSpaces, noSpaces, spaceField } from "../spaces.js";
import { clientKey, clientLink, connectionBadge } from "./list.js";

/**
 * @typedef {object} Group
 * @property {string} name
 * @property {string} filter
 * @property {{principalId?: string, principalName?: string, clientId?: string, node?: string, qos?: number, suspended?: boolean}[]} [members]
 * @property {string} [memberCount]
 * @property {string} [connectedCount]
 * @property {string} [backlogMessages]
 * @property {string} [backlogBytes]
 * @property {string} [backlogAge]
 * @property {string} [stall]
 */

/** @param {import("../../app/page.js").Page} page */
export async function groupsTab(page) {
  const spaces = await loadSpaces(page);
  if (!spaces[0]) return card({}, emptyState(noSpaces()));
  page.setQuery({ space: page.param("space") || spaces[0].id });
  const groups = pagedTable(page, {
    label: "Groups",
    every: POLL_MS,
    load: async (pageToken) => {
      /** @type {{groups?: Group[], nextPageToken?: string}} */
      const response = await page.get(path`/mainstay/v1/spaces/${page.param("space")}/groups`, { pageSize: PAGE_SIZE, pageToken });
      return { ...response, rows: response.groups };
    },
    key: (group) => `${group.name}/${group.filter}`,
    empty: {
      icon: "client",
      title: "No shared subscriptions",
      text: ["Clients form a group by subscribing to ", code("$share/GROUP/FILTER"), "."],
    },
    columns: [
      { title: "Group", cell: (group) => (group.stall ? [group.name, " ", badge("Stalled", "error")] : group.name) },
      { title: "Filter", cell: (group) => code(group.filter) },
      {
        title: "Connected",
        cell: (group) => badge(`${count(group.connectedCount)} of ${count(group.memberCount)}`, group.connectedCount ? "ok" : "warning"),
      },
      { title: "Backlog", kind: "number", cell: (group) => count(group.backlogMessages) },
      { title: "Size", kind: "number", cell: (group) => bytes(group.backlogBytes) },
      { title: "Oldest", kind: "number", cell: (group) => duration(group.backlogAge) },
      {
        title: "Actions",
        kind: "actions",
        cell: (group) => button("Members", () => showMembers(group), { name: `Members of ${group.name}` }),
      },
    ],
  });
  return [filterBar(page, groups.reset, spaceField(page, spaces)), card({}, groups.element)];
}

/** @param {Group} group */
function showMembers({ name, members = [], memberCount, stall }) {
  const list = table(members, {
    label: "Members",
    key: clientKey,
    empty: { title: "No members" },
    columns: [
      { title: "Client ID", cell: clientLink },
      { title: "Login", cell: (member) => member.principalName },
      { title: "State", cell: (member) => (member.suspended ? badge("Suspended", "error") : connectionBadge(Boolean(member.node))) },
      { title: "Node", cell: (member) => member.node ?? NONE },
      { title: "QoS", kind: "number", cell: (member) => member.qos ?? 0 },
    ],
  });
  const isPartial = members.length < Number(memberCount ?? 0);
  dialog(
    `Members of ${name}`,
    Boolean(stall) && notice("warning", `This group is ${stall ?? ""}.`),
    isPartial && notice("info", `The first ${members.length} of ${count(memberCount)}.`),
    card({}, list),
  );
}
