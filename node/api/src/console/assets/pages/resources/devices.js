// The devices of a registry, with their presence.

import { path } from "../../app/api.js";
import { can } from "../../app/session.js";
import { button } from "../../ui/button.js";
import { h } from "../../ui/dom.js";
import { filterBar, textField } from "../../ui/form.js";
import { ago, NONE, words } from "../../ui/format.js";
import { badge, card, code, link, twoLines } from "../../ui/layout.js";
import { POLL_MS } from "../../ui/live.js";
import { PAGE_SIZE, pagedTable } from "../../ui/table.js";
import { createResource } from "./editing.js";
import { apiPath, DEVICE, href, ifFound, nameOf, sortedPage } from "./kinds.js";

/** @typedef {import("../../app/page.js").Page} Page */
/** @typedef {import("./kinds.js").Resource} Resource */
/** @typedef {{deviceId?: string, online?: boolean, time?: string, reason?: string}} Presence */

/** @type {import("../../ui/states.js").Empty} */
const NO_DEVICES = {
  title: "No devices yet",
  text: "Create a device to get its username, its password and a command that publishes its first message.",
  icon: "device",
};

/**
 * @param {Page} page
 * @param {() => Resource} registry
 * @param {Node} [registryField] The filter that changes `registry`.
 */
export function devicesList(page, registry, registryField) {
  const list = pagedTable(page, {
    label: "Devices",
    every: POLL_MS,
    load: (pageToken) => load(page, registry().id, pageToken),
    key: (device) => device.id,
    empty: () =>
      page.param("device") ? { title: "No device has this name or ID", text: "It must match exactly.", icon: "search" } : NO_DEVICES,
    columns: [
      { title: "Name", cell: (device) => twoLines(link(href(DEVICE, device.id), nameOf(device)), device.description) },
      { title: "State", cell: (device) => presenceBadge(device.presence) },
      { title: "Last change", cell: ({ presence }) => (presence?.time ? twoLines(words(presence.reason), ago(presence.time)) : NONE) },
      { title: "ID", cell: (device) => code(device.id) },
    ],
  });
  const search = textField({ name: "device", label: "Find by name or ID", value: page.param("device"), attributes: { type: "search" } });
  const create = () => createResource(page, DEVICE, { registryId: registry().id });
  const action = can("change") && button("Create device", create, { kind: "primary", icon: "plus" });
  return [h("div", { class: "toolbar" }, filterBar(page, list.reset, registryField, search), action), card({}, list.element)];
}

/** @param {Presence | undefined} presence */
export function presenceBadge(presence) {
  return presence?.online ? badge("Online", "ok") : badge("Offline");
}

/**
 * @param {Page} page
 * @param {string} registryId
 * @param {string} pageToken
 */
async function load(page, registryId, pageToken) {
  const search = page.param("device").trim();
  /** @type {{devices?: Resource[], nextPageToken?: string}} */
  const { devices = [], nextPageToken } = search
    ? { devices: await find(page, registryId, search) }
    : await page.get(DEVICE.api, { registryId, pageSize: PAGE_SIZE, pageToken });
  const deviceIds = devices.map(({ id }) => id);
  /** @type {{devices?: Presence[]}} */
  const presence = devices.length > 0 ? await page.get(path`/mainstay/v1/spaces/${registryId}/presence`, { deviceIds }) : {};
  const rows = devices.map((device) => ({ ...device, presence: presence.devices?.find(({ deviceId }) => deviceId === device.id) }));
  return sortedPage(rows, pageToken, nextPageToken);
}

/**
 * @param {Page} page
 * @param {string} registryId
 * @param {string} nameOrId
 */
async function find(page, registryId, nameOrId) {
  if (!/^[\w-]{1,50}$/.test(nameOrId)) return [];
  /** @type {Resource | undefined} */
  const device =
    (await ifFound(page.get(`${DEVICE.api}:getByName`, { registryId, deviceName: nameOrId }))) ??
    (await ifFound(page.get(apiPath(DEVICE, nameOrId))));
  return device?.registryId === registryId ? [device] : [];
}
