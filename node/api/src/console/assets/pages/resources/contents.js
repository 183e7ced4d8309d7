// The pages of what the API lists by registry or broker: devices, users, roles and issuers.

import { card, link, pageHeader } from "../../ui/layout.js";
import { emptyState } from "../../ui/states.js";
import { issuersList } from "../access/issuers.js";
import { rolesList } from "../access/roles.js";
import { chooseSpace, loadSpaces, noSpaces, spaceField } from "../spaces.js";
import { usersList } from "../users/users.js";
import { devicesList } from "./devices.js";
import { toSpace } from "./kinds.js";

/** @typedef {import("../../app/page.js").Page} Page */
/** @typedef {import("../../ui/dom.js").Child} Child */

export const usersPage = contentsPage("Users", "Named logins with their own permissions.", usersList);
export const rolesPage = contentsPage("Roles", "Rules and limits that several users share.", rolesList);
export const issuersPage = contentsPage("Issuers", "Certificate authorities and JWT signers whose clients may log in.", issuersList);

/** @param {Page} page */
export async function devicesPage(page) {
  const header = pageHeader({ title: "Devices", description: "Each has its own login and topics in a registry." });
  const registries = (await loadSpaces(page)).filter((space) => space.kind !== "broker");
  const chosen = chooseSpace(page, registries);
  const text = ["A device belongs to a registry. Create one on the page ", link("#/registries", "Registries"), "."];
  if (!chosen) return [header, card({}, emptyState({ icon: "device", title: "No registries yet", text }))];
  return [header, devicesList(page, () => toSpace(chosen()), spaceField(page, registries))];
}

/**
 * @param {string} title
 * @param {string} description
 * @param {(page: Page, space: () => import("./kinds.js").Space, spaceField: Child) => Child} list
 * @returns {import("../../app/router.js").Render}
 */
function contentsPage(title, description, list) {
  return async (page) => {
    const spaces = await loadSpaces(page);
    const chosen = chooseSpace(page, spaces);
    const content = chosen ? list(page, () => toSpace(chosen()), spaceField(page, spaces)) : card({}, emptyState(noSpaces()));
    return [pageHeader({ title, description }), content];
  };
}
