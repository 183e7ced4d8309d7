// One user: its diagnosis, clients, permissions and passwords.

import { path, send, withQuery } from "../../app/api.js";
import { can } from "../../app/session.js";
import { button, copyable } from "../../ui/button.js";
import { capitalize, dateTime, NONE, words } from "../../ui/format.js";
import { badge, card, code, columns, facts, link, pageHeader } from "../../ui/layout.js";
import { codeLines, pairLines } from "../../ui/lines.js";
import { table } from "../../ui/table.js";
import { tabs } from "../../ui/tabs.js";
import { roleLinks } from "../access/roles.js";
import { limitsText } from "../access/rules.js";
import { diagnosisCard } from "../clients/diagnosis.js";
import { clientsTable } from "../clients/list.js";
import { topicCheck } from "../clients/topic-check.js";
import { connectCard } from "../resources/connect.js";
import { passwordsCard } from "../resources/credentials.js";
import { href, loadSpace } from "../resources/kinds.js";
import { spaceTitle } from "../spaces.js";
import { deleteUser, editUser } from "./editing.js";
import { loadLogin, userHref, userName, userPath } from "./model.js";
import { disabledBadge } from "./users.js";

/** @typedef {import("../../app/page.js").Page} Page */
/** @typedef {import("./model.js").Space} Space */
/** @typedef {import("./model.js").User} User */

/**
 * @param {import("../resources/kinds.js").Kind} kind Of its space.
 * @returns {import("../../app/router.js").Render}
 */
export function userPage(kind) {
  return async (page) => {
    /** @type {User} */
    const user = await page.get(userPath(page.param("id")));
    const space = await loadSpace(page, kind, user.spaceId);
    const parent = withQuery(href(kind, space.id), { tab: "users" });
    const header = pageHeader({
      title: userName(user),
      description: user.description,
      status: disabledBadge(user),
      parents: [
        [capitalize(kind.plural), `#/${kind.plural}`],
        [spaceTitle(space), parent],
      ],
      actions: can("change") && [
        button("Edit", () => editUser(page, user), { icon: "edit" }),
        button("Delete", () => deleteUser(user, parent), { kind: "danger", icon: "trash" }),
      ],
    });
    const content = tabs(page, [
      { id: "overview", label: "Overview", render: (tab) => overview(tab, space, user) },
      { id: "permissions", label: "Permissions", render: (tab) => permissions(tab, user) },
      user.name !== undefined && { id: "credentials", label: "Credentials", render: (tab) => passwords(tab, space, user) },
    ]);
    return [header, content];
  };
}

/**
 * @param {Page} page
 * @param {Space} space
 * @param {User} user
 */
async function overview(page, space, user) {
  const login = await loadLogin(page, space, user.name ?? "");
  const details = facts([
    ["ID", copyable(user.id, "Copy the ID")],
    ["Roles", roleLinks(space.id, user.roles)],
    ["Limits per node", limitsText(user.limits)],
    ["Attributes", codeLines(pairLines(user.attributes))],
    ["Created", dateTime(user.createdAt)],
  ]);
  const alone = ["The name alone works where a ", link("#/routes", "route"), ` leads to this ${space.kind.noun}.`];
  const connect = user.name && connectCard(login, login.username === user.name ? [] : [["Without the prefix", alone]]);
  return [
    diagnosisCard(page, { id: user.id, kind: "user", href: userHref(space, user), spaceId: space.id }),
    card({ title: "Clients" }, clientsTable(page, () => ({ principalId: user.id })).element),
    columns(card({ title: "Details" }, details), connect),
  ];
}

/**
 * @param {Page} page
 * @param {User} user
 */
async function permissions(page, user) {
  /** @type {import("../access/roles.js").Role[]} */
  const roles = await Promise.all((user.roles ?? []).map((name) => page.get(path`/mainstay/v1/spaces/${user.spaceId}/roles/${name}`)));
  const rules = [{ name: "", rules: user.rules }, ...roles].flatMap(({ name, rules = [] }) => rules.map((rule) => ({ ...rule, name })));
  const list = table(rules, {
    label: "Rules",
    key: () => undefined,
    empty: { title: "No rules", text: "This user may neither publish nor subscribe. Edit it to add a role or a rule." },
    columns: [
      { title: "Effect", cell: (rule) => badge(words(rule.effect), rule.effect === "ALLOW" ? "ok" : "error") },
      { title: "Action", cell: (rule) => words(rule.action) },
      { title: "Topic filter", cell: (rule) => code(rule.filter) },
      { title: "From the role", cell: (rule) => (rule.name ? roleLinks(user.spaceId, [rule.name]) : NONE) },
    ],
  });
  return [
    card({ title: "Rules", description: "The first rule that matches decides. If none matches, access is denied." }, list),
    card({ title: "Check a topic" }, topicCheck(page, { id: user.id, kind: "user" })),
  ];
}

/**
 * @param {Page} page
 * @param {Space} space
 * @param {User} user
 */
async function passwords(page, space, user) {
  const login = await loadLogin(page, space, user.name ?? "");
  const load = async () => /** @type {User} */ (await page.get(userPath(user.id))).passwords;
  /**
   * @param {{text: string}[]} added
   * @param {string} [removedId]
   */
  async function replace(added, removedId) {
    const keepPasswordIds = (await load())?.map(({ id }) => id).filter((id) => id !== removedId);
    return send("PATCH", userPath(user.id), { updateMask: "passwords", user: { passwords: added }, keepPasswordIds });
  }
  return passwordsCard(page, { login, load, add: (text) => replace([{ text }]), remove: (id) => replace([], id) });
}
