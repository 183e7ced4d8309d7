// The dialogs that create, edit and delete a user.

import { path, send } from "../../app/api.js";
import { navigate, reload } from "../../app/router.js";
import { editDialog } from "../../ui/changes.js";
import { confirmDialog, formDialog } from "../../ui/dialog.js";
import { checkbox, textArea, textField } from "../../ui/form.js";
import { pairLines, parsePairs } from "../../ui/lines.js";
import { toast } from "../../ui/toast.js";
import { parseRoles } from "../access/role-choice.js";
import { loadRoles } from "../access/roles.js";
import { parseRules } from "../access/rules.js";
import { generatePassword, showPassword } from "../resources/connect.js";
import { descriptionField } from "../resources/editing.js";
import { spaceTitle } from "../spaces.js";
import { loadLogin, userHref, userName, userPath } from "./model.js";
import { permissionFields } from "./permission-fields.js";

/** @typedef {import("./model.js").User} User */

/**
 * @param {import("../../app/page.js").Page} page
 * @param {import("./model.js").Space} space
 */
export async function createUser(page, space) {
  const hint = "Leave it empty to generate one.";
  /** @type {User | undefined} */
  let created;
  let [generated, login] = ["", { username: "", topic: "" }];
  await formDialog({
    title: `Create user in ${spaceTitle(space)}`,
    action: "Create",
    fields: [
      nameField(),
      descriptionField(),
      textField({ name: "password", label: "Password", hint, attributes: { type: "password", autocomplete: "new-password" } }),
      permissionFields(await loadRoles(page, space.id), undefined),
    ],
    submit: async (values) => {
      generated = values("password") ? "" : generatePassword();
      login = await loadLogin(page, space, values("name"));
      const user = { ...specOf(values), passwords: [{ text: generated || values("password") }] };
      /** @type {{response: User}} */
      const operation = await send("POST", path`/mainstay/v1/spaces/${space.id}/users`, { user });
      created = operation.response;
    },
  });
  if (!created) return;
  if (generated) await showPassword(`Created ${userName(created)}`, login, generated);
  if (!page.signal.aborted) navigate(userHref(space, created));
}

/**
 * @param {import("../../app/page.js").Page} page
 * @param {User} user
 */
export async function editUser(page, user) {
  const roles = await loadRoles(page, user.spaceId);
  const hint = "One NAME=VALUE on each line. A rule uses one as ${attr.NAME}.";
  const attributes = { rows: 2, class: "mono" };
  const isSaved = await editDialog({
    title: `Edit ${userName(user)}`,
    stored: user,
    load: () => page.get(userPath(user.id)),
    fields: (user) => [
      user.name && nameField(user.name),
      descriptionField(user.description),
      permissionFields(roles, user),
      textArea({ name: "attributes", label: "Attributes", value: pairLines(user.attributes).join("\n"), hint, attributes }),
      checkbox({ name: "disabled", label: "Disabled", checked: user.disabled, hint: "Closes its connections and refuses new ones." }),
    ],
    save: (values, changed) => send("PATCH", userPath(user.id), { user: specOf(values), updateMask: changed.join(",") }),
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

/** @param {import("../../ui/form.js").Values} values */
function specOf(values) {
  return {
    name: values("name"),
    description: values("description"),
    roles: parseRoles(values("roles")),
    rules: parseRules(values("rules")),
    attributes: parsePairs(values("attributes"), "Attributes"),
    disabled: values("disabled") !== "",
  };
}
