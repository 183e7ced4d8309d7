// The data groups on the page of nodes.

import { h } from "../../ui/dom.js";
import { bytes, capitalize, count, NONE } from "../../ui/format.js";
import { badge, card, twoLines } from "../../ui/layout.js";
import { table } from "../../ui/table.js";

/**
 * @typedef {object} DataGroup
 * @property {number} id
 * @property {string} state
 * @property {boolean} [surplus]
 * @property {{node: string, state: string}[]} [replicas]
 * @property {string} [leader]
 * @property {string} [consumer]
 * @property {string} [backlogMessages]
 * @property {string} [backlogBytes]
 * @property {string} [relayBytes]
 */

/** @type {Record<string, "ok" | "warning" | "error">} */
const TONES = { available: "ok", starting: "warning", unavailable: "error" };

/** @param {DataGroup[]} groups */
export function dataGroupsCard(groups) {
  return card(
    {
      title: "Data groups",
      description: "Each stores one partition of every partitioned spool. Its relay has the wills and events that wait for it.",
    },
    table(groups, {
      label: "Data groups",
      key: (group) => String(group.id),
      empty: { title: "No data groups" },
      columns: [
        { title: "Group", cell: (group) => twoLines(String(group.id), group.surplus ? "Being emptied" : "") },
        { title: "State", kind: "status", cell: ({ state }) => badge(capitalize(state), TONES[state] ?? "warning") },
        { title: "Replicas", cell: replicas },
        { title: "Leader", cell: (group) => group.leader ?? NONE },
        { title: "Consumer", cell: (group) => group.consumer ?? NONE },
        { title: "Backlog", kind: "number", cell: (group) => count(group.backlogMessages) },
        { title: "Size", kind: "number", cell: (group) => bytes(group.backlogBytes) },
        { title: "Relay", kind: "number", cell: (group) => bytes(group.relayBytes) },
      ],
    }),
  );
}

/** @param {DataGroup} group */
function replicas(group) {
  return group.replicas?.map(({ node, state }) => h("div", {}, state === "up" ? node : `${node} (${state})`)) ?? NONE;
}
