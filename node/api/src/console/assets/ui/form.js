// Labelled form fields. Their values are read by name from the form.

import { button } from "./button.js";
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

/** The pause in typing after which a search runs. */
const TYPING_MS = 250;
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
 * @param {{fields: Child, footer: Child, submit: (values: Values, element: HTMLFormElement) => unknown}} options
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
      await submit(valuesOf(element), element);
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
 * A field of a filter bar that applies while the user types.
 * @param {import("../app/page.js").Page} page
 * @param {string} name
 * @param {string} placeholder What it matches.
 */
export function searchField(page, name, placeholder, label = "Search") {
  return textField({
    name,
    label,
    value: page.param(name),
    attributes: { type: "search", placeholder, maxlength: 256, "data-instant": true },
  });
}

/**
 * A row of fields that are kept in the URL's query under their names. A text field applies on Enter or when it is left.
 * Of more than two fields, a phone shows the first, and the others on request or while one is set.
 * @param {import("../app/page.js").Page} page
 * @param {() => unknown} changed
 * @param {...Child} fields
 */
export function filterBar(page, changed, ...fields) {
  const element = h("form", { class: "filters" }, ...fields);
  const apply = () => {
    const values = valuesOf(element);
    const names = [...new FormData(element).keys()].filter((name) => values(name) !== page.param(name));
    if (names.length === 0) return;
    page.setQuery(Object.fromEntries(names.map((name) => [name, values(name)])));
    changed();
  };
  // Clearing a search field with its button fires only `search`.
  for (const type of ["change", "search", "submit"]) element.addEventListener(type, apply);
  element.addEventListener("submit", (event) => event.preventDefault());
  let typing = 0;
  element.addEventListener("input", ({ target }) => {
    clearTimeout(typing);
    if (target instanceof Element && target.hasAttribute("data-instant")) typing = setTimeout(apply, TYPING_MS);
  });
  const [first, ...others] = element.querySelectorAll(".field");
  if (others.length > 1) {
    const toggle = button("Filters", () => (toggle.ariaExpanded = String(toggle.ariaExpanded !== "true")), { icon: "filter" });
    toggle.ariaExpanded = String([...new FormData(element).values()].slice(1).some(Boolean));
    first?.after(toggle);
  }
  return element;
}

/**
 * Filters on the left, the main action on the right.
 * @param {...Child} content
 */
export function toolbar(...content) {
  return h("div", { class: "toolbar" }, content);
}

/**
 * Fields that are seldom needed, behind their title.
 * @param {string} title
 * @param {...Child} fields
 */
export function section(title, ...fields) {
  return h("details", { class: "section" }, h("summary", {}, title), h("div", { class: "form" }, fields));
}

/**
 * A select, and the fields that belong to its current choice.
 * @param {Field & {options: [value: string, label: string][]}} field
 * @param {(value: string) => Child} dependent
 */
export function selectWithFields(field, dependent) {
  const fields = (/** @type {string} */ value) => h("div", { class: "form" }, dependent(value));
  let current = fields(field.value ?? field.options[0]?.[0] ?? "");
  const onchange = (/** @type {Event} */ event) => {
    const next = fields(/** @type {HTMLSelectElement} */ (event.currentTarget).value);
    current.replaceWith(next);
    current = next;
  };
  return [selectField({ ...field, attributes: { onchange } }), current];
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
