// The devices of a registry, with their presence.

import { path } from "../../app/api.js";
import { can } from "../../app/session.js";
import { createButton } from "../../ui/button.js";
import { filterBar, searchField, toolbar } from "../../ui/form.js";
import { ago, NONE, words } from "../../ui/format.js";
import { badge, card, code, link, twoLines } from "../../ui/layout.js";
import { POLL_MS } from "../../ui/live.js";
import { instant } from "../../ui/sorting.js";
import { unlessSearched } from "../../ui/states.js";
import { pagedTable, SORTABLE_ROWS } from "../../ui/table.js";
import { spaceTitle } from "../spaces.js";
import { createResource } from "./editing.js";
import { DEVICE, href, ifFound } from "./kinds.js";

/** @typedef {import("../../app/page.js").Page} Page */
/** @typedef {{deviceId: string, deviceName?: string, deviceDescription?: string, online?: boolean, time?: string, reason?: string}} Presence */
/** @typedef {{devices?: Presence[], nextPageToken?: string}} Devices */

/** @type {import("../../ui/states.js").Empty} */
const NO_DEVICES = {
  title: "No devices yet",
  text: "Create a device to get its username, its password and a command that publishes its first message.",
  icon: "device",
};
const DEVICE_ID = /^[a-z0-9]{20}$/;

/**
 * @param {Page} page
 * @param {() => import("./kinds.js").Space} registry
 * @param {import("../../ui/dom.js").Child} [registryField] The filter that changes `registry`.
 */
export function devicesList(page, registry, registryField) {
  const list = pagedTable(page, {
    label: "Devices",
    every: POLL_MS,
    load: async (pageToken, descending) => {
      const [address, search] = [path`/mainstay/v1/spaces/${registry().id}/presence`, page.param("device").trim()];
      /** @type {Devices} */
      const named = await page.get(address, { search, orderByName: true, descending, pageSize: SORTABLE_ROWS, pageToken });
      /** @type {Devices | undefined} */
      const found = !named.devices && DEVICE_ID.test(search) ? await ifFound(page.get(address, { deviceIds: search })) : named;
      return { ...found, rows: found?.devices };
    },
    key: (device) => device.deviceId,
    sortedBy: "Name",
    apiSorts: true,
    empty: unlessSearched(page, "device", NO_DEVICES),
    columns: [
      {
        title: "Name",
        sort: (device) => device.deviceName ?? "",
        cell: ({ deviceId, deviceName, deviceDescription }) =>
          twoLines(link(href(DEVICE, deviceId), deviceName || deviceId), deviceDescription),
      },
      { title: "State", kind: "status", sort: (device) => !device.online, cell: presenceBadge },
      {
        title: "Last change",
        kind: "time",
        sort: ({ time }) => instant(time),
        cell: ({ time, reason }) => (time ? twoLines(words(reason), ago(time)) : NONE),
      },
      { title: "ID", minor: true, cell: (device) => code(device.deviceId) },
    ],
  });
  const create = () => createResource(page, DEVICE, { registryId: registry().id }, `Create device in ${spaceTitle(registry())}`);
  const filters = filterBar(page, list.reset, searchField(page, "device", "Part of a name, or an ID"), registryField);
  return [toolbar(filters, can("change") && createButton("device", create)), card({}, list.element)];
}

/** @param {Presence} presence */
export function presenceBadge({ online }) {
  return online ? badge("Online", "ok") : badge("Offline");
}
