// The groups of shared subscriptions.

import { path, withQuery } from "../../app/api.js";
import { h } from "../../ui/dom.js";
import { filterBar, searchField } from "../../ui/form.js";
import { count, duration } from "../../ui/format.js";
import { badge, card, code, twoLines } from "../../ui/layout.js";
import { POLL_MS } from "../../ui/live.js";
import { amount, matching } from "../../ui/sorting.js";
import { unlessSearched } from "../../ui/states.js";
import { pagedTable } from "../../ui/table.js";
import { spaceColumn, spaceField } from "../spaces.js";

/**
 * @typedef {object} Group
 * @property {string} name
 * @property {string} filter
 * @property {string} spaceId
 * @property {string} [spaceName]
 * @property {{principalId?: string, principalName?: string, clientId?: string, node?: string, qos?: number, suspended?: boolean}[]} [members]
 * @property {string} [memberCount]
 * @property {string} [connectedCount]
 * @property {string} [backlogMessages]
 * @property {string} [backlogBytes]
 * @property {string} [backlogAge]
 * @property {string} [stall]
 * @property {string} [loginKind]
 * @property {string} [split]
 */

const ALL_SPACES = "-";

/**
 * @param {import("../../app/page.js").Page} page
 * @param {import("../spaces.js").Space[]} spaces
 */
export function groupsTab(page, spaces) {
  const groups = pagedTable(page, {
    label: "Groups",
    every: POLL_MS,
    load: async () => {
      const all = await loadGroups(page, page.param("space") || ALL_SPACES);
      return { rows: matching(all, page.param("group"), (group) => [group.name, group.filter]) };
    },
    key: (group) => `${groupHref(group)} ${group.loginKind}`,
    sortedBy: "Group",
    empty: unlessSearched(page, "group", {
      icon: "client",
      title: "No shared subscriptions",
      text: ["Clients form a group by subscribing to ", code("$share/GROUP/FILTER"), "."],
    }),
    columns: [
      {
        title: "Group",
        sort: (group) => group.name,
        cell: (group) => twoLines(h("a", { class: "clamped", href: groupHref(group) }, group.name), code(group.filter)),
      },
      spaceColumn(spaces),
      { title: "State", kind: "status", sort: (group) => (group.stall ? 0 : group.connectedCount ? 2 : 1), cell: groupBadge },
      {
        title: "Connected",
        kind: "number",
        sort: (group) => amount(group.connectedCount),
        cell: (group) => `${count(group.connectedCount)} of ${count(group.memberCount)}`,
      },
      { title: "Backlog", kind: "number", sort: (group) => amount(group.backlogMessages), cell: (group) => count(group.backlogMessages) },
      { title: "Oldest", kind: "number", sort: (group) => amount(group.backlogAge), cell: (group) => duration(group.backlogAge) },
    ],
  });
  return [
    filterBar(page, groups.reset, searchField(page, "group", "Name or filter"), spaceField(page, spaces, "All")),
    card({}, groups.element),
  ];
}

/**
 * @param {import("../../app/page.js").Page} page
 * @param {string} spaceId
 * @returns {Promise<Group[]>}
 */
export function loadGroups(page, spaceId) {
  return page.getAll(path`/mainstay/v1/spaces/${spaceId}/groups`, "groups");
}

/** @param {{spaceId?: string, name?: string, filter?: string}} group */
export function groupHref({ spaceId, name, filter }) {
  return withQuery(path`#/groups/${spaceId}`, { name, filter });
}

/** @param {{stall?: string, split?: string, connectedCount?: string | number}} group */
export function groupBadge({ stall, split, connectedCount }) {
  if (stall) return badge("Stalled", "error");
  if (!connectedCount) return badge("No member connected", "warning");
  return split ? badge("Split by login", "warning") : badge("Running", "ok");
}
