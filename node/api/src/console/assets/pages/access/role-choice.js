// The choice of roles in a form. Their order matters, so it is that in which they were chosen.

import { h } from "../../ui/dom.js";
import { checkbox } from "../../ui/form.js";
import { limitsText, ruleLines } from "./rules.js";

/** @typedef {import("./roles.js").Role} Role */

export class RoleChoice {
  /** The form's value `roles`. */
  #input = h("input", { type: "hidden", name: "roles" });
  #order = h("p", { class: "hint" });

  /**
   * @param {Role[]} roles
   * @param {string[]} chosen
   * @param {(name: string) => unknown} [changed] Called when the user has ticked or unticked a role.
   */
  constructor(roles, chosen, changed) {
    const boxes = roles.map(({ name, description, rules, limits }) => {
      const onchange = () => {
        this.chosen = this.chosen.includes(name) ? this.chosen.filter((other) => other !== name) : [...this.chosen, name];
        changed?.(name);
      };
      const hint = h("span", { class: "clamped" }, description || ruleLines(rules).join("; ") || limitsText(limits));
      return checkbox({ name: "", label: name, hint, attributes: { value: name, onchange } });
    });
    this.element = h("fieldset", {}, h("legend", {}, "Roles"), h("div", { class: "choices" }, boxes), this.#order, this.#input);
    this.chosen = chosen;
  }

  get chosen() {
    return parseRoles(this.#input.value);
  }

  set chosen(names) {
    this.#input.value = names.join(",");
    this.#order.textContent = names.length > 1 ? `Checked in this order: ${names.join(", ")}.` : "";
    for (const box of this.element.querySelectorAll("input")) box.checked = names.includes(box.value);
  }
}

/** @param {string} value Of a `RoleChoice`. */
export function parseRoles(value) {
  return value.split(",").filter(Boolean);
}
