// Labelled form fields. Their values are read by name from the form.

import { h, uniqueId } from "./dom.js";
import { errorText } from "./format.js";
import { notice } from "./states.js";

/** @typedef {import("./dom.js").Child} Child */
/**
 * `attributes` go to the control, such as `type`, `required`, `placeholder`, `class: "mono"` or `onchange`.
 * @typedef {{name: string, label: string, value?: string | undefined, hint?: Child, attributes?: import("./dom.js").Attributes}} Field
 */
/**
 * The value of a field by its name; empty for an unchecked checkbox.
 * @typedef {(name: string) => string} Values
 */

const VERBATIM = { autocomplete: "off", autocapitalize: "off", spellcheck: "false" };

/** @param {Field} field */
export function textField(field) {
  return labelled(field, h("input", { type: "text", value: field.value, ...VERBATIM, ...field.attributes }));
}

/** @param {Field} field */
export function textArea(field) {
  return labelled(field, h("textarea", { rows: 5, ...VERBATIM, ...field.attributes }, field.value));
}

/** @param {Field & {options: [value: string, label: string][]}} field */
export function selectField(field) {
  const options = field.options.map(([value, label]) => h("option", { value, selected: value === field.value }, label));
  return labelled(field, h("select", field.attributes, options));
}

/** @param {Field & {checked?: boolean | undefined}} field */
export function checkbox(field) {
  const element = labelled(field, h("input", { type: "checkbox", checked: field.checked, ...field.attributes }));
  element.classList.add("checkbox");
  return element;
}

/**
 * Calls `submit` once at a time, and shows its failure above the footer.
 * @param {{fields: Child, footer: Child, submit: (values: Values) => unknown}} options
 */
export function form({ fields, footer, submit }) {
  const failure = h("div", { role: "alert" });
  const element = h("form", { class: "form" }, fields, failure, h("div", { class: "actions" }, footer));
  element.addEventListener("submit", (event) => {
    event.preventDefault();
    if (element.ariaBusy !== "true") void run();
  });

  async function run() {
    element.ariaBusy = "true";
    failure.replaceChildren();
    try {
      await submit(valuesOf(element));
    } catch (error) {
      failure.replaceChildren(notice("error", errorText(error)));
    }
    element.ariaBusy = null;
  }
  return element;
}

/**
 * @param {string} label
 * @param {"primary" | "destructive"} [kind]
 */
export function submitButton(label, kind = "primary") {
  return h("button", { type: "submit", class: `button ${kind}` }, label);
}

/**
 * A row of fields that are kept in the URL's query under their names. A text field applies on Enter or when it is left.
 * @param {import("../app/page.js").Page} page
 * @param {() => unknown} changed
 * @param {...Child} fields
 */
export function filterBar(page, changed, ...fields) {
  const element = h("form", { class: "filters" }, ...fields);
  const apply = (/** @type {Event} */ event) => {
    event.preventDefault();
    const values = valuesOf(element);
    const names = [...new FormData(element).keys()].filter((name) => values(name) !== page.param(name));
    if (names.length === 0) return;
    page.setQuery(Object.fromEntries(names.map((name) => [name, values(name)])));
    changed();
  };
  // Clearing a search field with its button fires only `search`.
  for (const type of ["change", "search", "submit"]) element.addEventListener(type, apply);
  return element;
}

/**
 * @param {HTMLFormElement} element
 * @returns {Values}
 */
function valuesOf(element) {
  const data = new FormData(element);
  return (name) => {
    const value = data.get(name);
    return typeof value === "string" ? value : "";
  };
}

/**
 * @param {Field} field
 * @param {HTMLInputElement | HTMLSelectElement | HTMLTextAreaElement} control
 */
function labelled({ name, label, hint }, control) {
  control.id = uniqueId();
  control.name = name;
  const description = hint ? h("p", { class: "hint", id: uniqueId() }, hint) : null;
  if (description) control.setAttribute("aria-describedby", description.id);
  return h("div", { class: "field" }, h("label", { for: control.id }, label), control, description);
}
