// The dialogs that create, edit and delete a user.

import { path, send } from "../../app/api.js";
import { navigate, reload } from "../../app/router.js";
import { confirmDialog, formDialog } from "../../ui/dialog.js";
import { checkbox, textArea, textField } from "../../ui/form.js";
import { pairLines, parseLines, parsePairs } from "../../ui/lines.js";
import { toast } from "../../ui/toast.js";
import { generatePassword, showPassword } from "../resources/connect.js";
import { descriptionField, sendChanges } from "../resources/editing.js";
import { parseRules, ruleLines, userHref, userLogin, userName, userPath } from "./model.js";

/** @typedef {import("./model.js").User} User */

/**
 * @param {import("../../app/page.js").Page} page
 * @param {import("./model.js").Space} space
 */
export async function createUser(page, space) {
  const hint = "Leave it empty to generate one.";
  /** @type {User | undefined} */
  let created;
  let generated = "";
  await formDialog({
    title: "Create user",
    action: "Create",
    fields: [
      nameField(),
      descriptionField(),
      textField({ name: "password", label: "Password", hint, attributes: { type: "password", autocomplete: "new-password" } }),
      ...permissionFields({ roles: "readwrite", rules: "" }),
    ],
    submit: async (values) => {
      generated = values("password") ? "" : generatePassword();
      const user = { ...specOf(values), passwords: [{ text: generated || values("password") }] };
      /** @type {{response: User}} */
      const operation = await send("POST", path`/mainstay/v1/spaces/${space.id}/users`, { user });
      created = operation.response;
    },
  });
  if (!created) return;
  if (generated) await showPassword(`Created ${userName(created)}`, userLogin(space, created), generated);
  if (!page.signal.aborted) navigate(userHref(space, created));
}

/** @param {User} user */
export async function editUser(user) {
  const before = {
    name: user.name ?? "",
    description: user.description ?? "",
    roles: user.roles?.join(", ") ?? "",
    rules: ruleLines(user.rules).join("\n"),
    attributes: pairLines(user.attributes).join("\n"),
    disabled: user.disabled ? "on" : "",
  };
  const hint = "One NAME=VALUE on each line. A rule uses one as ${attr.NAME}.";
  const isSaved = await formDialog({
    title: `Edit ${userName(user)}`,
    action: "Save",
    fields: [
      user.name && nameField(user.name),
      descriptionField(before.description),
      ...permissionFields(before),
      textArea({ name: "attributes", label: "Attributes", value: before.attributes, hint, attributes: { rows: 2, class: "mono" } }),
      checkbox({ name: "disabled", label: "Disabled", checked: user.disabled, hint: "Closes its connections and refuses new ones." }),
    ],
    submit: (values) => sendChanges(userPath(user.id), before, values, { user: specOf(values) }),
  });
  if (isSaved) reload();
}

/**
 * @param {User} user
 * @param {string} parentHref
 */
export async function deleteUser(user, parentHref) {
  const isDeleted = await confirmDialog({
    title: `Delete ${userName(user)}?`,
    text: "This closes the user’s connections and deletes its sessions. It cannot be undone.",
    action: "Delete",
    submit: () => send("DELETE", userPath(user.id)),
  });
  if (!isDeleted) return;
  toast(`Deleted ${userName(user)}`);
  navigate(parentHref);
}

/** @param {string} [value] */
function nameField(value) {
  return textField({ name: "name", label: "Name", value, attributes: { required: true } });
}

/** @param {{roles: string, rules: string}} values */
function permissionFields({ roles, rules }) {
  return [
    textField({ name: "roles", label: "Roles", value: roles, hint: "Separated by commas. readonly and readwrite are built in." }),
    textArea({
      name: "rules",
      label: "Rules",
      value: rules,
      hint: "One on each line, checked before the roles. The first that matches decides.",
      attributes: { rows: 3, class: "mono", placeholder: "deny publish config/#" },
    }),
  ];
}

/** @param {import("../../ui/form.js").Values} values */
function specOf(values) {
  return {
    name: values("name"),
    description: values("description"),
    roles: parseLines(values("roles").replaceAll(",", "\n")),
    rules: parseRules(values("rules")),
    attributes: parsePairs(values("attributes"), "Attributes"),
    disabled: values("disabled") !== "",
  };
}
