// The passwords and certificates with which a client logs in.

import { path, send } from "../../app/api.js";
import { can } from "../../app/session.js";
import { button, rowButton } from "../../ui/button.js";
import { confirmDialog, formDialog } from "../../ui/dialog.js";
import { textArea, textField } from "../../ui/form.js";
import { dateTime } from "../../ui/format.js";
import { card, code } from "../../ui/layout.js";
import { live } from "../../ui/live.js";
import { table } from "../../ui/table.js";
import { toast } from "../../ui/toast.js";
import { generatePassword, loginOf, showPassword } from "./connect.js";
import { apiPath } from "./kinds.js";

/** @typedef {import("../../app/page.js").Page} Page */
/** @typedef {{id: string, createdAt?: string}} Credential */
/**
 * @typedef {object} PasswordStore
 * @property {import("./connect.js").Login} login
 * @property {string} [rule] What the API requires of a new password.
 * @property {() => Promise<Credential[] | undefined>} load
 * @property {(password: string) => Promise<unknown>} add
 * @property {(id: string) => Promise<unknown>} remove
 */

/**
 * @param {Page} page
 * @param {import("./kinds.js").Kind} kind
 * @param {string} id
 */
export function resourceCredentials(page, kind, id) {
  const address = `${apiPath(kind, id)}/passwords`;
  const passwords = passwordsCard(page, {
    login: loginOf(kind, id),
    rule: "Your own needs 14 characters, with three of: lower case, upper case, digits, symbols.",
    load: async () => /** @type {{passwords?: Credential[]}} */ (await page.get(address)).passwords,
    add: (password) => send("POST", address, { password }),
    remove: (passwordId) => send("DELETE", address + path`/${passwordId}`),
  });
  return [passwords, certificatesCard(page, `${apiPath(kind, id)}/certificates`)];
}

/**
 * @param {Page} page
 * @param {PasswordStore} store
 */
export function passwordsCard(page, { login, rule = "", load, add, remove }) {
  async function addDialog() {
    let generated = "";
    const attributes = { type: "password", autocomplete: "new-password" };
    const isAdded = await formDialog({
      title: "Add password",
      action: "Add",
      fields: textField({ name: "password", label: "Password", hint: `Leave it empty to generate one. ${rule}`, attributes }),
      submit: (values) => {
        generated = values("password") ? "" : generatePassword();
        return add(generated || values("password"));
      },
    });
    if (isAdded && generated) void showPassword("Added a password", login, generated);
    return isAdded;
  }
  const description = "To rotate a password, add a new one, update the clients, then delete the old one.";
  return credentialsCard(page, { noun: "password", title: "Passwords", description, idTitle: "ID", load, addDialog, remove });
}

/**
 * @param {Page} page
 * @param {string} address
 */
function certificatesCard(page, address) {
  const attributes = { required: true, rows: 9, class: "mono", placeholder: "-----BEGIN CERTIFICATE-----" };
  return credentialsCard(page, {
    noun: "certificate",
    title: "Certificates",
    description: "A client that holds the key of one logs in over TLS without a password.",
    idTitle: "Fingerprint",
    load: async () => {
      /** @type {{certificates?: {fingerprint: string, createdAt: string}[]}} */
      const { certificates } = await page.get(address);
      return certificates?.map(({ fingerprint, createdAt }) => ({ id: fingerprint, createdAt }));
    },
    addDialog: () =>
      formDialog({
        title: "Add certificate",
        action: "Add",
        fields: textArea({ name: "pem", label: "Certificate", hint: "In PEM, without its key. It may be self-signed.", attributes }),
        submit: (values) => send("POST", address, { certificateData: values("pem") }),
      }),
    remove: (fingerprint) => send("DELETE", address + path`/${fingerprint}`),
  });
}

/**
 * @param {Page} page
 * @param {object} options
 * @param {string} options.noun
 * @param {string} options.title
 * @param {string} options.description
 * @param {string} options.idTitle
 * @param {PasswordStore["load"]} options.load
 * @param {() => Promise<boolean>} options.addDialog
 * @param {PasswordStore["remove"]} options.remove
 */
function credentialsCard(page, { noun, title, description, idTitle, load, addDialog, remove }) {
  /** @param {string} id */
  async function deleteDialog(id) {
    const text = ["This closes the connections that logged in with ", code(id), "."];
    if (!(await confirmDialog({ title: `Delete the ${noun}?`, text, action: "Delete", submit: () => remove(id) }))) return;
    toast(`Deleted the ${noun}`);
    await list.refresh();
  }
  const deleteButton = (/** @type {Credential} */ { id }) => rowButton("trash", `Delete ${noun} ${id}`, () => deleteDialog(id));
  const list = live(page, {
    load,
    render: (rows) =>
      table(rows, {
        label: title,
        key: (row) => row.id,
        empty: { title: `No ${noun}s`, icon: "key" },
        columns: [
          { title: idTitle, cell: (row) => code(row.id) },
          { title: "Added", kind: "time", cell: (row) => dateTime(row.createdAt) },
          can("change") && { title: "Actions", kind: "actions", cell: deleteButton },
        ],
      }),
  });
  const add = async () => (await addDialog()) && list.refresh();
  return card({ title, description, actions: can("change") && button(`Add ${noun}`, add, { icon: "plus" }) }, list.element);
}
