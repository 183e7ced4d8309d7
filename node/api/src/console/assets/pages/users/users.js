// The users of a registry or broker.

import { path } from "../../app/api.js";
import { can } from "../../app/session.js";
import { createButton } from "../../ui/button.js";
import { filterBar, searchField, toolbar } from "../../ui/form.js";
import { count, dateTime, NONE } from "../../ui/format.js";
import { badge, card, link, twoLines } from "../../ui/layout.js";
import { POLL_MS } from "../../ui/live.js";
import { instant } from "../../ui/sorting.js";
import { unlessSearched } from "../../ui/states.js";
import { pagedTable, SORTABLE_ROWS } from "../../ui/table.js";
import { roleLinks } from "../access/roles.js";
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
 * @param {import("../../ui/dom.js").Child} [spaceField] The filter that changes `space`.
 */
export function usersList(page, space, spaceField) {
  const list = pagedTable(page, {
    label: "Users",
    every: POLL_MS,
    load: async (pageToken, descending) => {
      const query = {
        search: page.param("user").trim(),
        orderByName: true,
        descending,
        withConnections: true,
        pageSize: SORTABLE_ROWS,
        pageToken,
      };
      /** @type {{users?: User[], connections?: Record<string, string>, nextPageToken?: string}} */
      const { users, connections, nextPageToken } = await page.get(path`/mainstay/v1/spaces/${space().id}/users`, query);
      return { rows: users?.map((user) => ({ ...user, connections: Number(connections?.[user.id] ?? 0) })), nextPageToken };
    },
    key: (user) => user.id,
    sortedBy: "Name",
    apiSorts: true,
    empty: unlessSearched(page, "user", NO_USERS),
    columns: [
      {
        title: "Name",
        sort: (user) => user.name ?? "",
        cell: (user) => twoLines(link(userHref(space(), user), userName(user)), user.description),
      },
      { title: "State", kind: "status", sort: (user) => (user.disabled ? 1 : -user.connections), cell: stateBadge },
      { title: "Roles", sort: (user) => user.roles?.join(), cell: (user) => roleLinks(user.spaceId, user.roles) ?? NONE },
      { title: "Own rules", kind: "number", sort: (user) => user.rules?.length ?? 0, cell: (user) => count(user.rules?.length) },
      { title: "Passwords", kind: "number", minor: true, cell: (user) => count(user.passwords?.length) },
      { title: "Created", kind: "time", minor: true, sort: (user) => instant(user.createdAt), cell: (user) => dateTime(user.createdAt) },
    ],
  });
  const filters = filterBar(page, list.reset, searchField(page, "user", "Part of a name"), spaceField);
  return [toolbar(filters, can("change") && createButton("user", () => createUser(page, space()))), card({}, list.element)];
}

/** @param {User & {connections: number}} user */
function stateBadge(user) {
  if (user.connections === 0) return disabledBadge(user) || badge("Offline");
  return badge(user.connections > 1 ? `Online, ${count(user.connections)} clients` : "Online", "ok");
}

/** @param {User} user */
export function disabledBadge(user) {
  return user.disabled && badge("Disabled", "warning");
}
