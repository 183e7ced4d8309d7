// One user: its diagnosis, clients, permissions and passwords.

import { path, send, withQuery } from "../../app/api.js";
import { can } from "../../app/session.js";
import { button, copyable } from "../../ui/button.js";
import { byteRate, capitalize, dateTime, NONE, plural, words } from "../../ui/format.js";
import { badge, card, code, columns, facts, pageHeader } from "../../ui/layout.js";
import { codeLines, pairLines } from "../../ui/lines.js";
import { table } from "../../ui/table.js";
import { tabs } from "../../ui/tabs.js";
import { diagnosisCard } from "../clients/diagnosis.js";
import { clientsTable } from "../clients/list.js";
import { connectCard } from "../resources/connect.js";
import { passwordsCard } from "../resources/credentials.js";
import { href, loadSpace, nameOf } from "../resources/kinds.js";
import { deleteUser, editUser } from "./editing.js";
import { userLogin, userName, userPath } from "./model.js";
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
        [nameOf(space), parent],
      ],
      actions: can("change") && [
        button("Edit", () => editUser(user), { icon: "edit" }),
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
function overview(page, space, user) {
  const details = facts([
    ["ID", copyable(user.id, "Copy the ID")],
    ["Roles", user.roles?.join(", ")],
    ["Limits per node", limitsText(user)],
    ["Attributes", codeLines(pairLines(user.attributes))],
    ["Created", dateTime(user.createdAt)],
  ]);
  const alone = `The name alone works where a route leads to this ${space.kind.noun}.`;
  return [
    diagnosisCard(page, user.id),
    card({ title: "Clients" }, clientsTable(page, () => ({ principalId: user.id })).element),
    columns(card({ title: "Details" }, details), user.name && connectCard(userLogin(space, user), [["Without the prefix", alone]])),
  ];
}

/** @param {User} user */
function limitsText({ limits = {} }) {
  const [connections, messages, bytes] = [limits.maxConnections, limits.messagesPerSecond, limits.bytesPerSecond].map(Number);
  const parts = [
    connections && plural(connections, "connection"),
    messages && `${plural(messages, "message")}/s`,
    bytes && byteRate(bytes),
  ];
  return parts.filter(Boolean).join(", ");
}

/**
 * @param {Page} page
 * @param {User} user
 */
async function permissions(page, user) {
  /** @type {import("./model.js").Role[]} */
  const roles = await Promise.all((user.roles ?? []).map((name) => page.get(path`/mainstay/v1/spaces/${user.spaceId}/roles/${name}`)));
  const rules = [{ name: NONE, rules: user.rules }, ...roles].flatMap(({ name, rules = [] }) => rules.map((rule) => ({ ...rule, name })));
  const list = table(rules, {
    label: "Rules",
    key: () => undefined,
    empty: { title: "No rules", text: "This user may neither publish nor subscribe. Edit it to add a role or a rule." },
    columns: [
      { title: "Effect", cell: (rule) => badge(words(rule.effect), rule.effect === "ALLOW" ? "ok" : "error") },
      { title: "Action", cell: (rule) => words(rule.action) },
      { title: "Topic filter", cell: (rule) => code(rule.filter) },
      { title: "From the role", cell: (rule) => rule.name },
    ],
  });
  return card({ title: "Rules", description: "The first rule that matches decides. If none matches, access is denied." }, list);
}

/**
 * @param {Page} page
 * @param {Space} space
 * @param {User} user
 */
function passwords(page, space, user) {
  const load = async () => /** @type {User} */ (await page.get(userPath(user.id))).passwords;
  /**
   * @param {{text: string}[]} added
   * @param {string} [removedId]
   */
  async function replace(added, removedId) {
    const keepPasswordIds = (await load())?.map(({ id }) => id).filter((id) => id !== removedId);
    return send("PATCH", userPath(user.id), { updateMask: "passwords", user: { passwords: added }, keepPasswordIds });
  }
  return passwordsCard(page, { login: userLogin(space, user), load, add: (text) => replace([{ text }]), remove: (id) => replace([], id) });
}
