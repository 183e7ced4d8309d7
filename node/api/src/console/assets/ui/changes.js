// The dialog that edits a stored object. It saves only what its user has changed, and overwrites no change from elsewhere.

import { formDialog } from "./dialog.js";
import { h } from "./dom.js";
import { toast } from "./toast.js";

/** @typedef {import("./dom.js").Child} Child */

/**
 * A field is named by its path in an update mask. Fields that together make one value are named `PATH:PART`.
 * `save` gets the changed paths, and the object as `load` has just read it. Resolves to whether the dialog was submitted.
 * @template T
 * @param {object} options
 * @param {string} options.title
 * @param {T} options.stored
 * @param {() => Promise<T>} options.load
 * @param {(object: T) => Child} options.fields
 * @param {(values: import("./form.js").Values, changed: string[], current: T) => unknown} options.save
 */
export function editDialog({ title, stored, load, fields, save }) {
  const formOf = (/** @type {T} */ object) => h("form", {}, fields(object));
  return formDialog({
    title,
    action: "Save",
    fields: fields(stored),
    submit: async (values, edited) => {
      const opened = formOf(stored);
      const changed = differences(opened, edited);
      if (changed.length === 0) return;
      const current = await load();
      const conflict = differences(opened, formOf(current)).find((path) => changed.includes(path));
      if (conflict) throw new Error(`Not saved: ${labelOf(edited, conflict)} was also changed elsewhere. Reload the page to see it.`);
      await save(values, changed, current);
      toast("Saved");
    },
  });
}

/**
 * @param {HTMLFormElement} element
 * @param {string} path
 */
function labelOf(element, path) {
  const control = /** @type {HTMLInputElement | null} */ (element.elements.namedItem(path));
  return `“${control?.labels?.[0]?.textContent ?? path}”`;
}

/**
 * The paths whose values differ.
 * @param {HTMLFormElement} first
 * @param {HTMLFormElement} second
 */
function differences(first, second) {
  const [a, b] = [new FormData(first), new FormData(second)];
  const names = [...a.keys(), ...b.keys()].filter((name) => a.get(name) !== b.get(name));
  return [...new Set(names.map((name) => name.replace(/:.*/, "")))];
}
