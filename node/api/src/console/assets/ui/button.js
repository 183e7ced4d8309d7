import { h } from "./dom.js";
import { errorText } from "./format.js";
import { icon } from "./icons.js";
import { toast } from "./toast.js";

/**
 * @typedef {object} ButtonOptions
 * @property {"primary" | "danger" | "quiet" | "link"} [kind]
 * @property {import("./icons.js").IconName} [icon]
 * @property {boolean} [iconOnly] The label becomes the tooltip and the accessible name.
 * @property {string} [name] The accessible name, where the label repeats in each row; it must contain the label.
 * @property {boolean} [disabled] It stays focusable, so that disabling it does not lose the focus.
 */

/**
 * A failure of `action` is shown as a toast.
 * @param {string | Element} label
 * @param {() => unknown} action
 * @param {ButtonOptions} [options]
 */
export function button(label, action, options = {}) {
  const onclick = async () => {
    try {
      if (!options.disabled) await action();
    } catch (error) {
      toast(errorText(error), "error");
    }
  };
  const tooltip = options.iconOnly && typeof label === "string" && label;
  const attributes = {
    type: "button",
    class: `button ${options.kind ?? ""} ${options.iconOnly ? "icon-only" : ""}`,
    "aria-label": options.name ?? tooltip,
    "aria-disabled": options.disabled && "true",
    title: tooltip,
    onclick,
  };
  return h("button", attributes, options.icon && icon(options.icon), !options.iconOnly && label);
}

/**
 * @param {string} text
 * @param {string} [label]
 */
export function copyButton(text, label = "Copy") {
  const copy = async () => {
    if (!isSecureContext) throw new Error("The browser allows copying only over HTTPS. Select the text instead.");
    await navigator.clipboard.writeText(text);
    toast("Copied");
  };
  return button(label, copy, { kind: "quiet", icon: "copy", iconOnly: true });
}

/**
 * Monospaced text with a copy button, for IDs and secrets.
 * @param {string} text
 * @param {string} [label]
 */
export function copyable(text, label) {
  return h("span", { class: "copyable" }, h("code", {}, text), copyButton(text, label));
}

/**
 * A command or file with a copy button.
 * @param {string} text
 * @param {string} label
 */
export function copyableBlock(text, label) {
  return h("div", { class: "command" }, h("pre", { tabindex: 0 }, text), copyButton(text, label));
}

/**
 * The button that opens the dialog for a new resource.
 * @param {string} noun
 * @param {() => unknown} create
 */
export function createButton(noun, create) {
  return button(`Create ${noun}`, create, { kind: "primary", icon: "plus" });
}

/**
 * An icon in a row of a table.
 * @param {"edit" | "trash"} name
 * @param {string} label
 * @param {() => unknown} action
 */
export function rowButton(name, label, action) {
  return button(label, action, { kind: "quiet", icon: name, iconOnly: true });
}
