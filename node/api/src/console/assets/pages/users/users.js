// The users of a registry or broker.

import { path } from "../../app/api.js";
import { can } from "../../app/session.js";
import { button } from "../../ui/button.js";
import { h } from "../../ui/dom.js";
import { filterBar, textField } from "../../ui/form.js";
import { count, dateTime, NONE } from "../../ui/format.js";
import { badge, card, link, twoLines } from "../../ui/layout.js";
import { PAGE_SIZE, pagedTable } from "../../ui/table.js";
import { sortedPage } from "../resources/kinds.js";
import { createUser } from "./editing.js";
import { userHref, userName } from "./model.js";

/** @typedef {import("./model.js").User} User */

/** @type {import("../../ui/states.js").Empty} */
const NO_USERS = {
  title: "No users yet",
  text: "A user is a login with a name of your choice and its own permissions. Create one for each application.",
  icon: "user",
};

/**
 * @param {import("../../app/page.js").Page} page
 * @param {() => import("./model.js").Space} space
 * @param {Node} [spaceField] The filter that changes `space`.
 */
export function usersList(page, space, spaceField) {
  const list = pagedTable(page, {
    label: "Users",
    load: async (pageToken) => {
      const query = { name: page.param("user"), pageSize: PAGE_SIZE, pageToken };
      /** @type {{users?: User[], nextPageToken?: string}} */
      const response = await page.get(path`/mainstay/v1/spaces/${space().id}/users`, query);
      return sortedPage(response.users, pageToken, response.nextPageToken);
    },
    key: (user) => user.id,
    empty: () => (page.param("user") ? { title: "No user has this name", text: "It must match exactly.", icon: "search" } : NO_USERS),
    columns: [
      {
        title: "Name",
        cell: (user) => twoLines([link(userHref(space(), user), userName(user)), " ", disabledBadge(user)], user.description),
      },
      { title: "Roles", cell: (user) => user.roles?.join(", ") ?? NONE },
      { title: "Own rules", kind: "number", cell: (user) => count(user.rules?.length) },
      { title: "Passwords", kind: "number", cell: (user) => count(user.passwords?.length) },
      { title: "Created", cell: (user) => dateTime(user.createdAt) },
    ],
  });
  const search = textField({ name: "user", label: "Find by name", value: page.param("user"), attributes: { type: "search" } });
  const action = can("change") && button("Create user", () => createUser(page, space()), { kind: "primary", icon: "plus" });
  return [h("div", { class: "toolbar" }, filterBar(page, list.reset, spaceField, search), action), card({}, list.element)];
}

/** @param {User} user */
export function disabledBadge(user) {
  return user.disabled && badge("Disabled", "warning");
}
