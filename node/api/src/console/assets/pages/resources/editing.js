// The dialogs that create, edit and delete a registry, broker or device.

import { getWithEtag, patchIfMatch, send } from "../../app/api.js";
import { navigate, reload } from "../../app/router.js";
import { caller } from "../../app/session.js";
import { editDialog } from "../../ui/changes.js";
import { formDialog } from "../../ui/dialog.js";
import { h } from "../../ui/dom.js";
import { checkbox, textArea, textField } from "../../ui/form.js";
import { pairLines, parsePairs } from "../../ui/lines.js";
import { toast } from "../../ui/toast.js";
import { spaceTitle } from "../spaces.js";
import { generatePassword, loginOf, showPassword } from "./connect.js";
import { apiPath, DEVICE, href, nameOf } from "./kinds.js";

/** @typedef {import("./kinds.js").Kind} Kind */
/** @typedef {import("./kinds.js").Resource} Resource */

/**
 * Shows the new password, and then the page of the resource.
 * @param {import("../../app/page.js").Page} page
 * @param {Kind} kind
 * @param {{folderId: string} | {registryId: string}} parent
 * @param {string} [title]
 */
export async function createResource(page, kind, parent, title = `Create ${kind.noun}`) {
  const folder =
    "folderId" in parent &&
    !caller().folderId &&
    textField({
      name: "folder",
      label: "Folder",
      value: parent.folderId,
      hint: "A new name creates a folder. A token can be limited to one folder.",
      attributes: { required: true },
    });
  /** @type {Resource | undefined} */
  let created;
  let password = "";
  await formDialog({
    title,
    action: "Create",
    fields: [
      nameField(),
      descriptionField(),
      folder,
      checkbox({ name: "password", label: "Generate a password", checked: true, hint: "You can add a certificate afterwards." }),
    ],
    submit: async (values) => {
      password = values("password") && generatePassword();
      const body = { ...parent, name: values("name"), description: values("description"), password };
      /** @type {{response: Resource}} */
      const operation = await send("POST", kind.api, folder ? { ...body, folderId: values("folder") } : body);
      created = operation.response;
    },
  });
  if (!created) return;
  if (password) await showPassword(`Created ${nameOf(created)}`, loginOf(kind, created.id), password);
  if (!page.signal.aborted) navigate(href(kind, created.id));
}

/**
 * @param {Kind} kind
 * @param {Resource} resource
 */
export async function editResource(kind, resource) {
  const address = apiPath(kind, resource.id);
  const attributes = { rows: 3, class: "mono" };
  const aliasHint = "One ALIAS=TOPIC_PREFIX on each line, such as hall/=$devices/{id}/";
  const isSaved = await editDialog({
    title: `Edit ${nameOf(resource)}`,
    stored: /** @type {Resource & {etag?: string}} */ (resource),
    load: () => getWithEtag(address),
    fields: ({ name, description, labels, topicAliases }) => [
      nameField(name ?? ""),
      descriptionField(description),
      textArea({ name: "labels", label: "Labels", value: pairLines(labels).join("\n"), hint: "One NAME=VALUE on each line.", attributes }),
      kind === DEVICE &&
        textArea({ name: "topicAliases", label: "Topic aliases", value: pairLines(topicAliases).join("\n"), hint: aliasHint, attributes }),
    ],
    save: (values, changed, current) => {
      const body = {
        name: values("name"),
        description: values("description"),
        labels: parsePairs(values("labels"), "Labels"),
        ...(kind === DEVICE && { topicAliases: parsePairs(values("topicAliases"), "Topic aliases") }),
      };
      // The API replaces all labels, so without the tag one that was just added elsewhere would be removed.
      return patchIfMatch(address, { ...body, updateMask: changed.join(",") }, current.etag);
    },
  });
  if (isSaved) reload();
}

/**
 * A registry or broker takes a whole fleet with it, so its name must be typed.
 * @param {Kind} kind
 * @param {Resource} resource
 * @param {string} parentHref
 */
export async function deleteResource(kind, resource, parentHref) {
  const name = nameOf(resource);
  const isDeleted = await formDialog({
    title: `Delete ${spaceTitle(resource)}?`,
    action: "Delete",
    destructive: true,
    fields: [
      h("p", {}, `This closes the ${kind.noun}’s connections and deletes its ${kind.contents}. It cannot be undone.`),
      kind !== DEVICE && textField({ name: "name", label: `Type ${name} to confirm`, attributes: { required: true } }),
    ],
    submit: (values) => {
      if (kind !== DEVICE && values("name") !== name) throw new Error(`Expected the name of the ${kind.noun}, ${name}.`);
      return send("DELETE", apiPath(kind, resource.id));
    },
  });
  if (!isDeleted) return;
  toast(`Deleted ${name}`);
  navigate(parentHref);
}

/** @param {string} [value] */
export function nameField(value) {
  const attributes = { required: value !== "", maxlength: 50, pattern: "[a-zA-Z0-9_\\-]*" };
  return textField({ name: "name", label: "Name", value, hint: "Letters, digits, hyphens and underscores.", attributes });
}

/** @param {string} [value] */
export function descriptionField(value) {
  // A text field would drop the line breaks of a description that was set through the API.
  const field = value && /[\r\n]/.test(value) ? textArea : textField;
  return field({ name: "description", label: "Description", value, attributes: { maxlength: 256 } });
}
