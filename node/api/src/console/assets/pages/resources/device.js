// One device: whether it is online and why not, its clients, credentials and log.

import { path, send } from "../../app/api.js";
import { reload } from "../../app/router.js";
import { button } from "../../ui/button.js";
import { confirmDialog } from "../../ui/dialog.js";
import { h } from "../../ui/dom.js";
import { ago, words } from "../../ui/format.js";
import { badge, card, code, columns, link, pageHeader } from "../../ui/layout.js";
import { codeLines, pairLines } from "../../ui/lines.js";
import { live, POLL_MS } from "../../ui/live.js";
import { tabs } from "../../ui/tabs.js";
import { diagnosisCard } from "../clients/diagnosis.js";
import { clientsTable } from "../clients/list.js";
import { spaceTitle } from "../spaces.js";
import { connectCard, loginOf } from "./connect.js";
import { resourceCredentials } from "./credentials.js";
import { detailsCard, liveLink, resourceActions } from "./details.js";
import { presenceBadge } from "./devices.js";
import { apiPath, DEVICE, href, loadSpace, nameOf, REGISTRY } from "./kinds.js";
import { logCard } from "./log.js";

/** @typedef {import("../../app/page.js").Page} Page */
/** @typedef {import("./kinds.js").Resource} Resource */
/** @typedef {import("./devices.js").Presence} Presence */
/** @typedef {{name?: string, disabled?: boolean}} DeviceLogin */

/** @param {Page} page */
export async function devicePage(page) {
  const id = page.param("id");
  const loadPresence = () => /** @type {Promise<Presence>} */ (page.get(path`/mainstay/v1/devices/${id}/presence`));
  /** @type {[Resource, DeviceLogin]} */
  const [device, login] = await Promise.all([page.get(apiPath(DEVICE, id)), page.get(loginPath(id))]);
  const registry = await loadSpace(page, REGISTRY, device.registryId);
  const parent = href(REGISTRY, registry.id);
  const status = live(page, {
    every: POLL_MS,
    load: loadPresence,
    render: (presence) =>
      h(
        "div",
        { class: "presence" },
        presenceBadge(presence),
        login.disabled && badge("Disabled", "warning"),
        presence.time && h("span", { class: "muted" }, `${words(presence.reason)}, `, ago(presence.time)),
      ),
  });
  const header = pageHeader({
    title: nameOf(device),
    description: device.description,
    status: status.element,
    parents: [
      ["Registries", "#/registries"],
      [spaceTitle(registry), parent],
    ],
    actions: [liveLink(registry.id, `$devices/${id}/#`), ...resourceActions(DEVICE, device, parent, disableButton(device, login))],
  });
  const content = tabs(page, [
    { id: "overview", label: "Overview", render: (tab) => overview(tab, device, registry, login) },
    { id: "credentials", label: "Credentials", render: (tab) => resourceCredentials(tab, DEVICE, id) },
    { id: "log", label: "Log", render: (tab) => logCard(tab, DEVICE, id) },
  ]);
  return [header, content];
}

/**
 * @param {Page} page
 * @param {Resource} device
 * @param {Resource} registry
 * @param {DeviceLogin} login
 */
function overview(page, device, registry, login) {
  const { id } = device;
  return [
    diagnosisCard(page, { id, kind: "device", href: href(DEVICE, id), spaceId: registry.id }),
    card({ title: "Clients" }, clientsTable(page, () => ({ principalId: id })).element),
    columns(
      detailsCard(device, [
        ["Registry", link(href(REGISTRY, registry.id), spaceTitle(registry))],
        ["Login name", login.name && code(login.name)],
        ["Topic aliases", codeLines(pairLines(device.topicAliases))],
      ]),
      connectCard(loginOf(DEVICE, id), [
        ["Publishes to", codeLines(["$me/device/events", "$me/device/state"])],
        ["Subscribes to", codeLines(["$me/device/commands", "$me/device/config"])],
        ["Canonical form", code(`$devices/${id}/…`)],
      ]),
    ),
  ];
}

/**
 * @param {Resource} device
 * @param {DeviceLogin} login
 */
function disableButton(device, login) {
  const toggle = () => send("PATCH", loginPath(device.id), { updateMask: "disabled", disabled: !login.disabled });
  if (login.disabled) return button("Enable", () => toggle().then(reload), { icon: "play" });
  const text = "This closes the device’s connections, and refuses new ones until you enable it.";
  const disable = () => confirmDialog({ title: `Disable ${nameOf(device)}?`, text, action: "Disable", submit: toggle });
  return button("Disable", async () => (await disable()) && reload(), { icon: "pause" });
}

/** @param {string} id */
function loginPath(id) {
  return path`/mainstay/v1/devices/${id}/login`;
}
