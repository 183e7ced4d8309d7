import { path, send } from "../../app/api.js";
import { canOnAllFolders } from "../../app/session.js";
import { button } from "../../ui/button.js";
import { confirmDialog } from "../../ui/dialog.js";
import { h } from "../../ui/dom.js";
import { bytes, dateTime, duration, NONE, plural, rate, words } from "../../ui/format.js";
import { badge, card, code, pageHeader, twoLines } from "../../ui/layout.js";
import { live, POLL_MS } from "../../ui/live.js";
import { table } from "../../ui/table.js";
import { toast } from "../../ui/toast.js";
import { dataGroupsCard } from "./data-groups.js";
import { logLevelCard } from "./log-level.js";
import { statisticsSampler } from "./statistics.js";
import { clientsLink, healthNotice, lag, loadStatus, stateBadge } from "./status.js";

/** @typedef {import("./status.js").Member} Member */
/** @typedef {Awaited<ReturnType<ReturnType<typeof statisticsSampler>>>} Sample */

/** As for the list of what needs attention. */
const EXPIRY_WARNING_MS = 14 * 86_400_000;

/** @param {import("../../app/page.js").Page} page */
export function nodesPage(page) {
  const sample = statisticsSampler(page);
  /** @type {import("../../ui/live.js").Live} */
  const region = live(page, {
    load: () => Promise.all([loadStatus(page), sample()]),
    render: ([status, statistics]) => [
      healthNotice(status),
      card(
        { title: "Members", description: "Lag is the number of committed log entries that a node has not applied." },
        membersTable(status.members, () => region.refresh()),
      ),
      status.dataGroups && dataGroupsCard(status.dataGroups),
      card({ title: "Load" }, loadTable(statistics)),
      card({ title: "Listeners and certificates" }, listenersTable(statistics)),
    ],
    every: POLL_MS,
  });
  return [pageHeader({ title: "Nodes" }), region.element, canOnAllFolders("monitor") && logLevelCard(page)];
}

/**
 * @param {Member[] | undefined} members
 * @param {() => Promise<void>} refresh
 */
function membersTable(members, refresh) {
  return table(members, {
    label: "Members",
    key: (member) => member.name,
    empty: { title: "This node has not joined a cluster yet" },
    columns: [
      { title: "Node", cell: ({ name, address, zone }) => twoLines(name, [address, zone].filter(Boolean).join(" · ")) },
      { title: "State", kind: "status", cell: stateBadge },
      { title: "Role", cell: (member) => words(member.role) },
      { title: "Version", cell: (member) => member.version ?? NONE },
      { title: "Lag", kind: "number", cell: lag },
      { title: "Clients", kind: "number", cell: clientsLink },
      { title: "Safe to restart", cell: restartSafety },
      canOnAllFolders("administer") && { title: "Actions", kind: "actions", cell: (member) => drainButton(member, refresh) },
    ],
  });
}

/** @param {Member} member */
function restartSafety({ canRestart, restartRisks = [] }) {
  return twoLines(
    canRestart ? badge("Yes", "ok") : badge("No", "warning"),
    restartRisks.map((risk) => h("p", { class: "prose" }, risk)),
  );
}

/**
 * @param {Member} member
 * @param {() => Promise<void>} refresh
 */
function drainButton({ name, state, draining, connections }, refresh) {
  /** @param {"drain" | "undrain"} verb */
  async function call(verb) {
    /** @type {{othersReady?: boolean}} */
    const { othersReady } = await send("POST", path`/mainstay/v1/nodes/${name}:${verb}`, {});
    if (verb === "undrain") toast(`${name} accepts clients again`);
    else if (othersReady) toast(`${name} is draining`);
    else toast(`${name} is draining, and no other node accepts clients`, "error");
    await refresh();
  }
  const drain = () =>
    confirmDialog({
      title: `Drain ${name}?`,
      text: `It disconnects its ${plural(connections, "client")} and refuses new ones until you undrain or restart it.`,
      action: "Drain",
      submit: () => call("drain"),
    });
  const label = draining ? "Undrain" : "Drain";
  return button(label, draining ? () => call("undrain") : drain, { name: `${label} ${name}`, disabled: state !== "up" });
}

/** @param {Sample} sample */
function listenersTable({ nodes }) {
  return table(nodes, {
    label: "Listeners and certificates",
    key: (node) => node.name,
    empty: { title: "No node reported its listeners" },
    columns: [
      { title: "Node", cell: (node) => node.name },
      { title: "Listeners", cell: (node) => node.listeners?.map(({ name, address }) => h("div", {}, `${name} `, code(address))) ?? NONE },
      { title: "Certificates", cell: (node) => node.certificates?.map(certificate) ?? NONE },
    ],
  });
}

/** @param {{name: string, expiresAt?: string}} certificate */
function certificate({ name, expiresAt = "" }) {
  const left = Date.parse(expiresAt) - Date.now();
  const state = left < EXPIRY_WARNING_MS && (left < 0 ? badge("Expired", "error") : badge("Expires soon", "warning"));
  return h("p", {}, `${name}, until ${dateTime(expiresAt)} `, state);
}

/** @param {Sample} sample */
function loadTable({ nodes, rateOf }) {
  /**
   * @template T
   * @param {T | undefined} value
   * @param {(value: T) => string} format
   */
  const known = (value, format) => (value === undefined ? NONE : format(value));
  const percent = (/** @type {number} */ cores) => `${Math.round(cores * 100)} %`;
  return table(nodes, {
    label: "Load",
    key: (node) => node.name,
    empty: { title: "No node reported its load" },
    columns: [
      { title: "Node", cell: (node) => node.name },
      { title: "Received", kind: "number", cell: (node) => known(rateOf("receivedMessages", node.name), rate) },
      { title: "Sent", kind: "number", cell: (node) => known(rateOf("sentMessages", node.name), rate) },
      {
        title: "CPU",
        kind: "number",
        cell: (node) => known(node.cpuSeconds && rateOf("cpuSeconds", node.name), (value) => percent(Number(value))),
      },
      { title: "Memory", kind: "number", cell: (node) => known(node.residentBytes, bytes) },
      { title: "Free disk", kind: "number", cell: (node) => known(node.diskFreeBytes, bytes) },
      { title: "Uptime", kind: "number", cell: (node) => duration(node.uptimeSeconds) },
    ],
  });
}
