// One group of shared subscriptions: why it makes no progress, its backlog and its members.

import { withQuery } from "../../app/api.js";
import { h, patch } from "../../ui/dom.js";
import { bytes, count, duration, NONE, plural } from "../../ui/format.js";
import { badge, card, code, figures, pageHeader, withCode } from "../../ui/layout.js";
import { live, POLL_MS } from "../../ui/live.js";
import { emptyState, finding } from "../../ui/states.js";
import { table } from "../../ui/table.js";
import { findSpace, loadSpaces, spaceTitle } from "../spaces.js";
import { groupBadge, loadGroups } from "./groups.js";
import { clientKey, clientLink, connectionBadge, loginName } from "./list.js";

/** @typedef {import("./groups.js").Group} Group */

/** @param {import("../../app/page.js").Page} page */
export async function groupPage(page) {
  const [spaceId, name, filter] = [page.param("space"), page.param("name"), page.param("filter")];
  const space = findSpace(await loadSpaces(page), spaceId);
  const status = h("span");
  const region = live(page, {
    every: POLL_MS,
    load: async () => (await loadGroups(page, spaceId)).filter((group) => group.name === name && group.filter === filter),
    // Each kind of login has its own group of this name.
    render: (parts) => {
      const group = parts.find(({ stall, connectedCount }) => stall || !connectedCount) ?? parts[0];
      patch(status, group && groupBadge(group));
      if (!group)
        return card(
          {},
          emptyState({
            title: "This group does not exist",
            text: "A group is deleted with its last member, or when it has had none for too long.",
          }),
        );
      const split = parts.find((part) => part.split)?.split;
      return [
        split && finding("warning", "Its members do not all share messages.", `It is ${split}.`),
        ...parts.flatMap((part) => [problem(part), backlogFigures(part), membersCard(part)]),
      ];
    },
  });
  const header = pageHeader({
    title: name || "Group",
    description: ["Shares ", code(filter), ` of ${spaceTitle(space)} among its members.`],
    status,
    parents: [["Groups", withQuery("#/clients", { tab: "groups" })]],
  });
  return [header, region.element];
}

/** @param {Group} group */
function problem({ stall, connectedCount, backlogMessages }) {
  if (connectedCount) return stall && finding("error", "It makes no progress.", withCode(`It is ${stall}.`));
  return finding(stall ? "error" : "warning", "No member is connected.", [
    `Its backlog has ${plural(backlogMessages, "message")}, and grows until one connects. `,
    "Start a consumer, or delete the sessions of the members below to remove the group.",
  ]);
}

/** @param {Group} group */
function backlogFigures({ connectedCount, memberCount, backlogMessages, backlogBytes, backlogAge }) {
  return figures([
    { label: "Connected members", value: count(connectedCount), detail: `of ${count(memberCount)}` },
    { label: "Backlog", value: count(backlogMessages), detail: bytes(backlogBytes) },
    { label: "Oldest message", value: duration(backlogAge), detail: "in the backlog" },
  ]);
}

/** @param {Group} group */
function membersCard({ members = [], memberCount }) {
  const list = table(members, {
    label: "Members",
    key: clientKey,
    empty: { title: "No members" },
    columns: [
      { title: "Client ID", cell: clientLink },
      { title: "Login", cell: loginName },
      {
        title: "State",
        kind: "status",
        cell: (member) => (member.suspended ? badge("Suspended", "error") : connectionBadge(Boolean(member.node))),
      },
      { title: "Node", cell: (member) => member.node ?? NONE },
      { title: "QoS", kind: "number", cell: (member) => member.qos ?? 0 },
    ],
  });
  const description = members.length < Number(memberCount ?? 0) && `The first ${members.length} of ${count(memberCount)}.`;
  return card({ title: "Members", description }, list);
}
