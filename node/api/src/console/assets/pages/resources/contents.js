// The pages of devices and of users, which the API lists by registry or broker.

import { card, link, pageHeader } from "../../ui/layout.js";
import { emptyState } from "../../ui/states.js";
import { loadSpaces, noSpaces, spaceField } from "../spaces.js";
import { usersList } from "../users/users.js";
import { devicesList } from "./devices.js";
import { toSpace } from "./kinds.js";

/** @typedef {import("../../app/page.js").Page} Page */

/** @param {Page} page */
export async function devicesPage(page) {
  const header = pageHeader({ title: "Devices", description: "Each has its own login and topics in a registry." });
  const registries = (await loadSpaces(page)).filter((space) => space.kind !== "broker");
  const chosen = choice(page, registries);
  const text = ["A device belongs to a registry. Create one on the page ", link("#/registries", "Registries"), "."];
  if (!chosen) return [header, card({}, emptyState({ icon: "device", title: "No registries yet", text }))];
  const field = spaceField(page, registries);
  field.querySelector("label")?.replaceChildren("Registry");
  return [header, devicesList(page, chosen, field)];
}

/** @param {Page} page */
export async function usersPage(page) {
  const header = pageHeader({ title: "Users", description: "Named logins with their own permissions." });
  const spaces = await loadSpaces(page);
  const chosen = choice(page, spaces);
  return [header, chosen ? usersList(page, chosen, spaceField(page, spaces)) : card({}, emptyState(noSpaces()))];
}

/**
 * A function that returns the space of the URL, at first the busiest. Nothing if there are no spaces.
 * @param {Page} page
 * @param {import("../spaces.js").Space[]} spaces
 */
function choice(page, spaces) {
  const [busiest] = spaces;
  if (!busiest) return undefined;
  const chosen = () => toSpace(spaces.find(({ id }) => id === page.param("space")) ?? busiest);
  page.setQuery({ space: chosen().id });
  return chosen;
}
