import { withQuery } from "../../app/api.js";
import { caller, can, canOnAllFolders } from "../../app/session.js";
import { h, patch } from "../../ui/dom.js";
import { bytes, count, rate, words } from "../../ui/format.js";
import { card, columns, link, pageHeader } from "../../ui/layout.js";
import { live } from "../../ui/live.js";
import { emptyState, missingNodesNotice, notice } from "../../ui/states.js";
import { table } from "../../ui/table.js";
import { loadUsage, noSpaces, spaceTitle, withTenants } from "../spaces.js";
import { attentionCard, loadAttention } from "./attention.js";
import { clientsLink, healthNotice, healthText, lag, loadStatus, stateBadge } from "./status.js";
import { clusterTraffic, folderTraffic } from "./traffic.js";

/** @typedef {import("../../app/page.js").Page} Page */

const BUSIEST_SPACES = 5;
/** Each poll makes every node report its clients and counters. */
const OVERVIEW_MS = 5000;
const NOTHING = "Nothing needs attention.";

/** @param {Page} page */
export function overviewPage(page) {
  if (!can("read")) {
    const text = `The role ${caller().role ?? ""} cannot read anything. Sign in with a token that has at least the role viewer.`;
    return [pageHeader({ title: "Overview" }), card({}, emptyState({ icon: "key", title: "Nothing to show for this token", text }))];
  }
  return canOnAllFolders("monitor") ? clusterOverview(page) : folderOverview(page);
}

/** @param {Page} page */
function clusterOverview(page) {
  const [health, nodes] = [h("span"), h("div", { class: "live" })];
  const loadTraffic = clusterTraffic(page);
  let withFolders = true;
  // Separate, because only this request needs a quorum.
  const spaces = live(page, {
    load: () => loadUsage(page),
    render: ({ usages = [] }) => {
      withFolders = withTenants(usages).some((space) => space.tenant);
      return spacesTable(usages);
    },
    every: OVERVIEW_MS,
  });
  /** @type {import("../../ui/live.js").Live} */
  const region = live(page, {
    load: () => Promise.all([loadStatus(page), loadAttention(page), loadTraffic()]),
    render: ([status, attention, traffic]) => {
      const problems = attentionCard(page, attention, { withFolders, refresh: region.refresh });
      const isHealthy = status.health === "healthy";
      patch(health, problems && healthText(status));
      patch(nodes, nodesTable(status.members));
      return [problems ?? healthNotice(status, isHealthy && NOTHING), traffic(attention)];
    },
    every: OVERVIEW_MS,
  });
  return [
    pageHeader({ title: "Overview", actions: health }),
    region.element,
    columns(card({ title: "Nodes", actions: link("#/nodes", "Manage nodes") }, nodes), spacesCard(spaces.element)),
  ];
}

/** @param {Page} page */
function folderOverview(page) {
  const { folderId } = caller();
  const description = `Traffic of ${folderId ? `folder ${folderId}` : "all folders"}. The cluster's health needs the role operator on all folders.`;
  /** @type {import("../../ui/live.js").Live} */
  const region = live(page, {
    load: () => Promise.all([loadAttention(page), folderTraffic(page)]),
    render: ([attention, { usages, render }]) => {
      const withFolders = withTenants(usages).some((space) => space.tenant);
      const problems = attentionCard(page, attention, { withFolders, refresh: region.refresh });
      const quiet = missingNodesNotice(attention.missingNodes) ?? notice("ok", NOTHING);
      return [problems ?? quiet, render(attention), spacesCard(spacesTable(usages))];
    },
    every: OVERVIEW_MS,
  });
  return [pageHeader({ title: "Overview", description }), region.element];
}

/** @param {import("./status.js").Member[] | undefined} members */
function nodesTable(members) {
  return table(members, {
    label: "Nodes",
    key: (member) => member.name,
    empty: { title: "This node has not joined a cluster yet" },
    columns: [
      { title: "Node", cell: (member) => member.name },
      { title: "State", kind: "status", cell: stateBadge },
      { title: "Role", cell: (member) => words(member.role) },
      { title: "Safe to restart", cell: (member) => (member.canRestart ? "Yes" : "No") },
      { title: "Lag", kind: "number", cell: lag },
      { title: "Clients", kind: "number", cell: clientsLink },
    ],
  });
}

/** @param {import("../../ui/dom.js").Child} content */
function spacesCard(content) {
  return card({ title: "Busiest registries and brokers", actions: link("#/clients?tab=busiest", "Busiest clients") }, content);
}

/** @param {import("../spaces.js").Space[]} usages The busiest first. */
function spacesTable(usages) {
  return table(withTenants(usages).slice(0, BUSIEST_SPACES), {
    label: "Busiest registries and brokers",
    key: (space) => space.id,
    empty: noSpaces,
    columns: [
      { title: "Name", cell: (space) => link(withQuery("#/clients", { space: space.id }), spaceTitle(space)) },
      { title: "Clients", kind: "number", cell: (space) => count(space.connections) },
      { title: "Messages", kind: "number", cell: (space) => rate(space.messagesPerSecond) },
      { title: "Queued", kind: "number", cell: (space) => bytes(space.queuedBytes) },
    ],
  });
}
