// Modal dialogs. The browser traps the focus, closes them on Escape and restores the focus.

import { button } from "./button.js";
import { h, uniqueId } from "./dom.js";
import { form, submitButton } from "./form.js";
import { notice } from "./states.js";

/** @typedef {import("./dom.js").Child} Child */

/**
 * @param {string} title
 * @param {...Child} content
 */
export function dialog(title, ...content) {
  const heading = h("h2", { id: uniqueId() }, title);
  const element = h("dialog", { "aria-labelledby": heading.id }, heading, h("div", { class: "stack" }, content));
  element.addEventListener("close", () => {
    element.remove();
    // The button that opened it may have been deleted with its row.
    if (document.activeElement === document.body) document.querySelector("main")?.focus({ preventScroll: true });
  });
  element.addEventListener("cancel", (event) => {
    if (isBusy(element)) event.preventDefault();
  });
  // Last, so that the first field gets the focus.
  element.append(button("Close", () => dismiss(element), { kind: "quiet", icon: "close", iconOnly: true }));
  document.body.append(element);
  element.showModal();
  return element;
}

/**
 * Shows a secret that cannot be read again. Resolves when the dialog is closed.
 * @param {string} title
 * @param {string} warning
 * @param {...Child} content
 */
export function secretDialog(title, warning, ...content) {
  const done = button("Done", () => element.close(), { kind: "primary" });
  const element = dialog(title, notice("warning", warning), content, h("div", { class: "actions end" }, done));
  return new Promise((resolve) => element.addEventListener("close", resolve));
}

/** @param {HTMLDialogElement} element */
function isBusy(element) {
  return element.querySelector('form[aria-busy="true"]') !== null;
}

/**
 * Closing would not cancel a request that has been sent, so the dialog stays open until the response arrives.
 * @param {HTMLDialogElement} element
 */
function dismiss(element) {
  if (!isBusy(element)) element.close();
}

export function closeDialogs() {
  for (const element of document.querySelectorAll("dialog")) element.close();
}

/**
 * Stays open and shows the error if `submit` throws. Resolves to whether it was submitted.
 * @param {{title: string, fields: Child, action: string, destructive?: boolean, submit: Parameters<typeof form>[0]["submit"]}} options
 * @returns {Promise<boolean>}
 */
export function formDialog({ title, fields, action, destructive, submit }) {
  return new Promise((resolve) => {
    let succeeded = Promise.resolve(false);
    const content = form({
      fields,
      footer: [button("Cancel", () => dismiss(element)), submitButton(action, destructive ? "destructive" : "primary")],
      submit: async (...submitted) => {
        const request = Promise.resolve(submit(...submitted));
        succeeded = request.then(() => true).catch(() => false);
        await request;
        resolve(true);
        element.close();
      },
    });
    const element = dialog(title, content);
    // Navigation or a second Escape closes even a busy dialog. The caller may still have a password to show.
    element.addEventListener("close", () => resolve(succeeded));
  });
}

/**
 * Asks before a destructive action. Resolves to whether it was done.
 * @param {{title: string, text: Child, action: string, submit: () => unknown}} options
 */
export function confirmDialog({ text, ...options }) {
  return formDialog({ ...options, fields: h("p", {}, text), destructive: true });
}
