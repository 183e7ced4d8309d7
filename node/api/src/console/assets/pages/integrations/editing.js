// The dialogs that create, edit and delete an integration.

import { get, send } from "../../app/api.js";
import { navigate, reload } from "../../app/router.js";
import { canOnAllFolders } from "../../app/session.js";
import { editDialog } from "../../ui/changes.js";
import { confirmDialog, formDialog } from "../../ui/dialog.js";
import { h } from "../../ui/dom.js";
import { section, selectField, selectWithFields } from "../../ui/form.js";
import { fieldOf, referenceHint, requestOf } from "../../ui/settings.js";
import { toast } from "../../ui/toast.js";
import { descriptionField, nameField } from "../resources/editing.js";
import { requiredChoice } from "../spaces.js";
import { integrationHref, integrationPath, TARGET_NAMES, targetOf } from "./model.js";
import { DELIVERY, SOURCE, targetSettings, TRANSFORM } from "./settings.js";
import { transformEditor } from "./transform.js";

/** @typedef {import("./model.js").Integration} Integration */
/** @typedef {import("./model.js").TargetKind} TargetKind */
/** @typedef {import("../../ui/settings.js").Setting} Setting */

/** @param {import("../spaces.js").Space[]} spaces Those to choose from. */
export async function createIntegration(spaces) {
  if (spaces.length === 0) throw new Error("Create a registry or a broker first: an integration forwards its messages.");
  const kinds = Object.entries(TARGET_NAMES).filter(([name]) => name !== "kafka" || canOnAllFolders("administer"));
  let id = "";
  const isCreated = await formDialog({
    title: "Create integration",
    action: "Create",
    fields: [
      nameField(),
      selectField({ name: "space", label: "Source", options: requiredChoice(spaces), attributes: { required: true } }),
      ...SOURCE.map((setting) => fieldOf(setting, { mqttTopics: ["#"] })),
      selectWithFields({ name: "kind", label: "Target", options: kinds }, (kind) => targetFields(/** @type {TargetKind} */ (kind), {})),
      transformEditor({}, (id) => ({ [`${spaces.find((space) => space.id === id)?.kind}Id`]: id })),
      settingsSection("Batches, retries and backlog", DELIVERY, {}),
    ],
    submit: async (values) => {
      const space = spaces.find((candidate) => candidate.id === values("space"));
      const kind = /** @type {TargetKind} */ (values("kind"));
      const body = {
        [`${space?.kind}Id`]: space?.id,
        name: values("name"),
        target: { [kind]: {} },
        ...requestOf(allSettings(kind), values),
      };
      /** @type {{response: Integration}} */
      const operation = await send("POST", "/mainstay/v1/integrations", body);
      id = operation.response.id;
    },
  });
  if (isCreated) navigate(integrationHref(id));
}

/** @param {Integration} integration */
export async function editIntegration(integration) {
  const { kind } = targetOf(integration);
  /** @type {Setting[]} */
  const settings = [{ path: "name", label: "Name" }, { path: "description", label: "Description" }, ...allSettings(kind)];
  const address = integrationPath(integration.id);
  const isSaved = await editDialog({
    title: `Edit ${integration.name}`,
    stored: integration,
    load: () => get(address),
    fields: (integration) => [
      nameField(integration.name),
      descriptionField(integration.description),
      ...SOURCE.map((setting) => fieldOf(setting, integration)),
      targetFields(kind, integration),
      transformEditor(integration, () => ({ registryId: integration.registryId, brokerId: integration.brokerId })),
      settingsSection("Batches, retries and backlog", DELIVERY, integration),
      kind !== "republish" &&
        h("p", { class: "hint" }, "*** stands for a stored secret. If you change the address or the CA, enter the secrets again."),
    ],
    save: (values, changedFields) => {
      // The fields of a trial of the transform are no settings, and the API refuses the placeholder of an unchanged secret.
      const changed = settings.filter(({ path }) => changedFields.includes(path));
      const updateMask = changed.map(({ path }) => path).join(",");
      return updateMask && send("PATCH", address, { ...requestOf(changed, values), updateMask });
    },
  });
  if (isSaved) reload();
}

/**
 * @param {Integration} integration
 * @param {string} parentHref
 */
export async function deleteIntegration({ id, name }, parentHref) {
  const text = "This drops its backlog and its dead letters. It cannot be undone.";
  if (!(await confirmDialog({ title: `Delete ${name}?`, text, action: "Delete", submit: () => send("DELETE", integrationPath(id)) })))
    return;
  toast(`Deleted ${name}`);
  navigate(parentHref);
}

/** @param {TargetKind} kind */
function allSettings(kind) {
  const { address, security } = targetSettings(kind);
  return [...SOURCE, ...address, ...security, TRANSFORM, ...DELIVERY];
}

/**
 * @param {TargetKind} kind
 * @param {object} integration
 */
function targetFields(kind, integration) {
  if (kind === "republish") return h("p", { class: "hint" }, "Publishes the results of the transform in the same registry or broker.");
  const { address, security } = targetSettings(kind);
  return [
    ...address.map((setting) => fieldOf(setting, integration)),
    settingsSection("Authentication and TLS", security, integration, referenceHint()),
  ];
}

/**
 * @param {string} title
 * @param {Setting[]} settings
 * @param {object} integration
 * @param {import("../../ui/dom.js").Child} [hint]
 */
function settingsSection(title, settings, integration, hint) {
  const fields = settings.map((setting) => fieldOf(setting, integration));
  return section(title, hint, fields);
}
