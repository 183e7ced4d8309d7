import { withQuery } from "../../app/api.js";
import { caller, can, canOnAllFolders } from "../../app/session.js";
import { h, patch } from "../../ui/dom.js";
import { bytes, count, rate, words } from "../../ui/format.js";
import { card, columns, link, pageHeader } from "../../ui/layout.js";
import { live, POLL_MS } from "../../ui/live.js";
import { emptyState } from "../../ui/states.js";
import { table } from "../../ui/table.js";
import { loadUsage, noSpaces } from "../spaces.js";
import { clientsLink, healthNotice, lag, loadStatus, stateBadge } from "./status.js";
import { clusterTraffic, folderTraffic } from "./traffic.js";

/** @typedef {import("../../app/page.js").Page} Page */

const BUSIEST_SPACES = 5;

/** @param {Page} page */
export function overviewPage(page) {
  const { role, folderId } = caller();
  if (!can("read")) {
    const text = `The role ${role ?? ""} cannot read anything. Sign in with a token that has at least the role viewer.`;
    return [pageHeader({ title: "Overview" }), card({}, emptyState({ icon: "key", title: "Nothing to show for this token", text }))];
  }
  if (!canOnAllFolders("monitor")) {
    const description = `Traffic of ${folderId ? `folder ${folderId}` : "all folders"}. The cluster's health needs the role operator on all folders.`;
    return [pageHeader({ title: "Overview", description }), folderTraffic(page), busiestSpaces(page)];
  }
  // One request fills both the notice at the top and the table of nodes.
  const nodes = h("div", { class: "live" });
  const health = live(page, {
    load: () => loadStatus(page),
    render: (status) => {
      patch(nodes, nodesTable(status.members));
      return healthNotice(status);
    },
    every: POLL_MS,
  });
  return [
    pageHeader({ title: "Overview" }),
    health.element,
    clusterTraffic(page),
    columns(card({ title: "Nodes", actions: link("#/nodes", "Manage nodes") }, nodes), busiestSpaces(page)),
  ];
}

/** @param {import("./status.js").Member[] | undefined} members */
function nodesTable(members) {
  return table(members, {
    label: "Nodes",
    key: (member) => member.name,
    empty: { title: "This node has not joined a cluster yet" },
    columns: [
      { title: "Node", cell: (member) => member.name },
      { title: "State", cell: stateBadge },
      { title: "Role", cell: (member) => words(member.role) },
      { title: "Lag", kind: "number", cell: lag },
      { title: "Clients", kind: "number", cell: clientsLink },
    ],
  });
}

/** @param {Page} page */
function busiestSpaces(page) {
  const title = "Busiest registries and brokers";
  /** @param {import("../spaces.js").Usage} usage */
  const render = ({ usages }) =>
    table(usages, {
      label: title,
      key: (space) => space.id,
      empty: noSpaces,
      columns: [
        { title: "Name", cell: (space) => link(withQuery("#/clients", { space: space.id }), space.name || space.id) },
        { title: "Clients", kind: "number", cell: (space) => count(space.connections) },
        { title: "Messages", kind: "number", cell: (space) => rate(space.messagesPerSecond) },
        { title: "Queued", kind: "number", cell: (space) => bytes(space.queuedBytes) },
      ],
    });
  const region = live(page, { load: () => loadUsage(page, BUSIEST_SPACES), render, every: POLL_MS });
  return card({ title, actions: link("#/clients?tab=busiest", "Busiest clients") }, region.element);
}
