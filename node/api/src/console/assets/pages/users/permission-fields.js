// The rules and roles of a user in a form, with a warning if together they allow everything or nothing.

import { h, patch } from "../../ui/dom.js";
import { notice } from "../../ui/states.js";
import { RoleChoice } from "../access/role-choice.js";
import { ruleLines, rulesField } from "../access/rules.js";

/** @typedef {import("../access/roles.js").Role} Role */

const DEFAULT_ROLE = "readwrite";

/**
 * As on the command line, a new user has the default role only while it has no rule and no other role.
 * @param {Role[]} roles
 * @param {import("./model.js").User | undefined} user Absent for a new one.
 */
export function permissionFields(roles, user) {
  let isDefaultAutomatic = !user;
  const rules = rulesField(
    ruleLines(user?.rules).join("\n"),
    "One on each line, checked before the roles. The first that matches decides.",
  );
  const warning = h("div", { role: "status" });
  const choice = new RoleChoice(roles, user?.roles ?? [], (name) => {
    isDefaultAutomatic &&= name !== DEFAULT_ROLE;
    update();
  });

  function update() {
    const text = rules.querySelector("textarea")?.value.trim() ?? "";
    if (isDefaultAutomatic) {
      const others = choice.chosen.filter((name) => name !== DEFAULT_ROLE);
      choice.chosen = text || others.length > 0 ? others : [DEFAULT_ROLE];
    }
    const problem = problemOf(
      text,
      roles.filter(({ name }) => choice.chosen.includes(name)),
    );
    patch(warning, problem && notice("warning", problem));
  }
  rules.addEventListener("input", update);
  update();
  return [rules, choice.element, warning];
}

/**
 * @param {string} rules
 * @param {Role[]} roles
 */
function problemOf(rules, roles) {
  const others = roles.filter(({ name }) => name !== DEFAULT_ROLE);
  const allowsSome = /^\s*allow\s/im.test(rules) || others.some((role) => role.rules?.some(({ effect }) => effect === "ALLOW"));
  if (others.length < roles.length)
    return allowsSome && `The role ${DEFAULT_ROLE} also allows every other topic that no earlier rule denies.`;
  return !allowsSome && "No rule or role allows anything, so this user can neither publish nor subscribe.";
}
