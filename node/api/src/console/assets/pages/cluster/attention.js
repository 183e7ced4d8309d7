// The list of what needs attention, which `mainstay status` also prints. Each item links to its cause.

import { withQuery } from "../../app/api.js";
import { button } from "../../ui/button.js";
import { h } from "../../ui/dom.js";
import { ago, count, plural } from "../../ui/format.js";
import { icon } from "../../ui/icons.js";
import { badge, card, code, withCode } from "../../ui/layout.js";
import { sorted } from "../../ui/sorting.js";
import { issuerHref } from "../access/issuer-model.js";
import { groupHref } from "../clients/groups.js";
import { clientHref, loginHref } from "../clients/list.js";
import { integrationHref } from "../integrations/model.js";
import { spaceTitle } from "../spaces.js";
import { streamsHref } from "../streams/model.js";

/**
 * @typedef {object} Item
 * @property {string} kind
 * @property {"WARNING" | "ERROR"} [severity]
 * @property {string} [description]
 * @property {string} [advice]
 * @property {string} [command]
 * @property {string} [time]
 * @property {string} [folderId]
 * @property {string} [spaceId]
 * @property {string} [spaceName]
 * @property {string} [spaceKind]
 * @property {string} [integrationId]
 * @property {string} [groupName]
 * @property {string} [groupFilter]
 * @property {string} [principalId]
 * @property {string} [principalKind]
 * @property {string} [clientId]
 * @property {string} [issuer]
 * @property {string} [node]
 * @property {string} [reason] Of dropped messages.
 */
/**
 * @typedef {object} Attention
 * @property {Item[]} [items]
 * @property {string} [totalItems]
 * @property {string[]} [missingNodes]
 * @property {string} [groupBacklogMessages]
 * @property {string} [integrationBacklogMessages]
 * @property {string} [deadLetters]
 * @property {string} [refusedLogins]
 */

/** More would push the figures off the screen. */
const FIRST_ITEMS = 6;
/** @type {Record<string, string>} */
const TITLES = {
  integration_failing: "Integration failing",
  integration_stalled: "Integration stalled",
  export_without_connection: "Export without a connection",
  backlog_filling: "Backlog filling",
  backlog_full: "Backlog full",
  paused_by_restore: "Paused by a restore",
  dead_letters: "Dead letters",
  replay_incomplete: "Replay incomplete",
  replay_blocked: "Replay blocked",
  stream_shortened: "Stream shortened",
  stream_full: "Stream full",
  stream_reader_behind: "Stream reader behind",
  stream_reader_missed: "Stream reader missed messages",
  group_without_members: "Group without members",
  group_stalled: "Group stalled",
  group_split: "Group split by login",
  bridge_offline: "Bridge offline",
  bridge_clock_wrong: "Wrong clock at a site",
  slow_consumer: "Slow consumer",
  queue_full: "Queue full",
  refused_logins: "Refused logins",
  issuer_expiring: "Issuer expiring",
  no_quorum: "No quorum",
  node_unhealthy: "Node unhealthy",
  overloaded: "Node overloaded",
  node_fenced: "Node closed its clients",
  low_disk: "Low disk",
  low_memory: "Low memory",
  certificate_expiring: "Certificate expiring",
  dropped_messages: "Dropped messages",
};

/** @type {Record<string, string>} */
const DROP_CAUSES = {
  spool_full: "#/integrations",
  quota: "#/topics?tab=retained",
  link_full: "#/nodes",
  too_large: "#/clients",
  session_ended: "#/clients",
  not_authorized: "#/clients",
};

/**
 * @param {import("../../app/page.js").Page} page
 * @returns {Promise<Attention>}
 */
export function loadAttention(page) {
  return page.get("/mainstay/v1/attention");
}

/**
 * Nothing if the list is empty. The URL's `attention` says whether it is expanded.
 * @param {import("../../app/page.js").Page} page
 * @param {Attention} attention
 * @param {{withFolders: boolean, refresh: () => unknown}} options
 */
export function attentionCard(page, { items = [], totalItems }, { withFolders, refresh }) {
  if (items.length === 0) return null;
  const isExpanded = page.param("attention") !== "";
  // The API orders by backlog, which would move the rows under the pointer.
  const shown = sorted(isExpanded ? items : firstItems(items), (item) => `${item.severity} ${item.kind} ${causeHref(item)}`, false);
  const toggle = () => {
    page.setQuery({ attention: isExpanded ? "" : "all" });
    return refresh();
  };
  const errors = items.filter(({ severity }) => severity === "ERROR").length;
  const actions = [
    errors > 0 && badge(plural(errors, "error"), "error"),
    errors < items.length && badge(plural(items.length - errors, "warning"), "warning"),
    items.length > firstItems(items).length && button(isExpanded ? "Show fewer" : `Show all ${items.length}`, toggle),
  ];
  const unlisted = Number(totalItems ?? 0) - items.length;
  const description = unlisted > 0 && `${count(unlisted)} more of the same kinds are not listed.`;
  const list = h(
    "ul",
    { class: "attention", "aria-label": "Needs attention" },
    shown.map((item) => row(item, withFolders)),
  );
  return h("div", { "data-key": "attention" }, card({ title: "Needs attention", description, actions }, list));
}

/**
 * One of each kind comes first, so that many of one kind hide no other.
 * @param {Item[]} items
 */
function firstItems(items) {
  const chosen = new Set([...Map.groupBy(items, (item) => item.kind).values()].map(([first]) => first));
  for (const item of items) if (chosen.size < FIRST_ITEMS) chosen.add(item);
  return [...chosen].filter((item) => item !== undefined);
}

/**
 * @param {Item} item
 * @param {boolean} withFolder
 */
function row(item, withFolder) {
  const { kind, severity, advice, command, time, spaceId, spaceName, folderId } = item;
  const [tone, href] = [severity === "ERROR" ? "error" : "warning", causeHref(item)];
  const space = spaceId && spaceTitle({ id: spaceId, name: spaceName, tenant: withFolder ? folderId : undefined });
  const title = h(
    "div",
    { class: "attention-title" },
    h("a", { href }, TITLES[kind] ?? "Cluster warning", h("span", { class: "visually-hidden" }, `, ${tone}`)),
    h("span", { class: "muted" }, space || item.node, time && [(space || item.node) && " · ", ago(time)]),
  );
  // The page of an item in a space has the advice, except for a full stream or a bridge.
  // The console cannot do what the commands for nodes do.
  const remedy =
    (!spaceId || kind === "stream_full" || kind.startsWith("bridge_")) &&
    h("p", { class: "muted" }, withCode(advice), command && href === "#/nodes" && [" ", code(command)]);
  return h(
    "li",
    { class: tone, "data-key": `${kind} ${href}` },
    icon(severity === "ERROR" ? "error" : "warning"),
    title,
    h("div", { class: "attention-text" }, h("p", {}, withCode(withoutSpace(item))), remedy),
    icon("right"),
  );
}

/**
 * The description names the space for the command line. Here it stands under the title.
 * @param {Item} item
 */
function withoutSpace({ description = "", spaceKind, spaceName, folderId }) {
  const space = ` of the ${spaceKind} "${spaceName}"`;
  return description.replace(`${space} in the folder ${folderId}`, space).replace(space, "");
}

/** @param {Item} item */
function causeHref(item) {
  const { kind, integrationId, spaceId, groupName, groupFilter, issuer, principalKind = "", clientId } = item;
  if (integrationId) return integrationHref(integrationId);
  if (groupName) return groupHref({ spaceId, name: groupName, filter: groupFilter });
  if (issuer) return issuerHref(spaceId, issuer);
  if (kind.startsWith("stream_")) return streamsHref(spaceId);
  if (kind.startsWith("bridge_")) {
    return withQuery("#/topics", { space: spaceId, tab: "retained", filter: `$SYS/broker/connection/${clientId ?? ""}/state` });
  }
  if (kind === "refused_logins") {
    const hasDiagnosis = ["user", "device"].includes(principalKind);
    return hasDiagnosis ? loginHref(item, item.spaceKind) : withQuery("#/clients", { tab: "refused", space: spaceId });
  }
  if (clientId) return clientHref(item);
  if (kind === "paused_by_restore") return "#/integrations";
  if (kind?.startsWith("file_")) return "#/apply";
  return kind === "dropped_messages" ? (DROP_CAUSES[item.reason ?? ""] ?? "#/clients?tab=slowest") : "#/nodes";
}
