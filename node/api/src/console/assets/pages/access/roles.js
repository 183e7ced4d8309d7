// The roles of a registry or broker.

import { path, send, withQuery } from "../../app/api.js";
import { can } from "../../app/session.js";
import { button, createButton, rowButton } from "../../ui/button.js";
import { editDialog } from "../../ui/changes.js";
import { confirmDialog, dialog, formDialog } from "../../ui/dialog.js";
import { h } from "../../ui/dom.js";
import { filterBar, searchField, section, textField, toolbar } from "../../ui/form.js";
import { NONE, plural } from "../../ui/format.js";
import { badge, card, link, twoLines } from "../../ui/layout.js";
import { codeLines } from "../../ui/lines.js";
import { matching } from "../../ui/sorting.js";
import { unlessSearched } from "../../ui/states.js";
import { pagedTable } from "../../ui/table.js";
import { toast } from "../../ui/toast.js";
import { descriptionField } from "../resources/editing.js";
import { spaceTitle } from "../spaces.js";
import { limitsText, parseRules, ruleLines, rulesField } from "./rules.js";

/** @typedef {import("../../app/page.js").Page} Page */
/** @typedef {import("../resources/kinds.js").Space} Space */
/** @typedef {import("./rules.js").Limits} Limits */
/** @typedef {{name: string, description?: string, rules?: import("./rules.js").Rule[], builtIn?: boolean, limits?: Limits}} Role */

const SHOWN_RULES = 4;
/** @type {[keyof Limits, string][]} */
const LIMITS = [
  ["maxConnections", "Connections"],
  ["messagesPerSecond", "Messages per second"],
  ["bytesPerSecond", "Bytes per second"],
];

/**
 * @param {Page} page
 * @param {() => Space} space
 * @param {import("../../ui/dom.js").Child} spaceField The filter that changes `space`.
 */
export function rolesList(page, space, spaceField) {
  const create = async () => (await createRole(page, space())) && list.refresh();
  const edit = async (/** @type {Role} */ role) => (await editRole(page, space(), role)) && list.refresh();
  const remove = async (/** @type {Role} */ role) => (await deleteDialog(space(), role)) && list.refresh();
  const actions = (/** @type {Role} */ role) =>
    !role.builtIn && [
      rowButton("edit", `Edit ${role.name}`, () => edit(role)),
      rowButton("trash", `Delete ${role.name}`, () => remove(role)),
    ];
  /** @type {ReturnType<typeof pagedTable>} */
  const list = pagedTable(page, {
    label: "Roles",
    load: async () => ({
      rows: matching(await loadRoles(page, space().id), page.param("role"), (role) => [
        role.name,
        role.description,
        ...ruleLines(role.rules),
      ]),
    }),
    key: (role) => role.name,
    sortedBy: "Name",
    empty: unlessSearched(page, "role", { title: "No roles" }),
    columns: [
      {
        title: "Name",
        sort: (role) => role.name,
        cell: (role) => twoLines([role.name, " ", role.builtIn && badge("Built in")], role.description),
      },
      { title: "Rules", cell: rulesCell },
      { title: "Limits per user and node", cell: (role) => limitsText(role.limits) || NONE },
      can("change") && { title: "Actions", kind: "actions", cell: actions },
    ],
  });
  const filters = filterBar(page, list.reset, searchField(page, "role", "Name or rule"), spaceField);
  return [toolbar(filters, can("change") && createButton("role", create)), card({}, list.element)];
}

/**
 * @param {Page} page
 * @param {string} spaceId
 * @returns {Promise<Role[]>}
 */
export function loadRoles(page, spaceId) {
  return page.getAll(path`/mainstay/v1/spaces/${spaceId}/roles`, "roles");
}

/**
 * @param {string} spaceId
 * @param {string[] | undefined} names
 */
export function roleLinks(spaceId, names) {
  return names?.map((role, index) => [index > 0 && ", ", link(withQuery("#/roles", { space: spaceId, role }), role)]);
}

/** The name of a role or issuer. */
export function accessNameField() {
  const hint = "Letters, digits, dots, hyphens and underscores.";
  const attributes = { required: true, maxlength: 63, pattern: "[a-zA-Z0-9][a-zA-Z0-9_.\\-]*" };
  return textField({ name: "name", label: "Name", hint, attributes });
}

/** @param {Role} role */
function rulesCell({ name, rules }) {
  const lines = ruleLines(rules);
  if (lines.length <= SHOWN_RULES) return codeLines(lines) ?? NONE;
  const showAll = () => dialog(`Rules of ${name}`, h("pre", { tabindex: 0 }, lines.join("\n")));
  return [codeLines(lines.slice(0, SHOWN_RULES - 1)), button(`Show all ${plural(lines.length, "rule")}`, showAll, { kind: "link" })];
}

/**
 * @param {Page} page
 * @param {Space} space
 */
function createRole(page, space) {
  return formDialog({
    title: `Create role in ${spaceTitle(space)}`,
    action: "Create",
    fields: [accessNameField(), roleFields({ name: "" })],
    submit: async (values) => {
      const [name, body] = [values("name"), requestOf(values)];
      // The API would change it.
      if ((await loadRoles(page, space.id)).some((other) => other.name === name)) throw new Error(`The role ${name} already exists.`);
      await send("POST", rolePath(space, name), body);
      toast(`Created ${name}`);
    },
  });
}

/**
 * @param {Page} page
 * @param {Space} space
 * @param {Role} role
 */
function editRole(page, space, role) {
  const address = rolePath(space, role.name);
  return editDialog({
    title: `Edit ${role.name} of ${spaceTitle(space)}`,
    stored: role,
    load: () => page.get(address),
    fields: roleFields,
    save: (values, changed) => send("POST", address, { ...requestOf(values), updateMask: changed.join(",") }),
  });
}

/** @param {Role} role */
function roleFields({ description, rules, limits }) {
  const attributes = { type: "number", min: 0 };
  return [
    descriptionField(description),
    rulesField(ruleLines(rules).join("\n"), "One on each line. The first that matches decides."),
    section(
      "Limits per user and node",
      h("p", { class: "hint" }, "An empty limit is left to the user’s next role. 0 is no limit."),
      LIMITS.map(([limit, label]) => textField({ name: `limits.${limit}`, label, value: limits?.[limit], attributes })),
    ),
  ];
}

/** @param {import("../../ui/form.js").Values} values */
function requestOf(values) {
  const limits = LIMITS.map(([limit]) => [limit, values(`limits.${limit}`)]).filter(([, value]) => value !== "");
  return { description: values("description"), rules: parseRules(values("rules")), limits: Object.fromEntries(limits) };
}

/**
 * @param {Space} space
 * @param {string} name
 */
function rolePath(space, name) {
  return path`/mainstay/v1/spaces/${space.id}/roles/${name}`;
}

/**
 * @param {Space} space
 * @param {Role} role
 */
function deleteDialog(space, { name }) {
  return confirmDialog({
    title: `Delete ${name} of ${spaceTitle(space)}?`,
    text: "A role can be deleted only while no user or issuer has it.",
    action: "Delete",
    submit: () => send("DELETE", rolePath(space, name)).then(() => toast(`Deleted ${name}`)),
  });
}
