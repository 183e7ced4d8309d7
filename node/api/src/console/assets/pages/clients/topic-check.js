// Checks whether a device or user receives a topic, and whether a user may publish to it.

import { path } from "../../app/api.js";
import { h } from "../../ui/dom.js";
import { form, selectField, textField } from "../../ui/form.js";
import { capitalize } from "../../ui/format.js";
import { withCode } from "../../ui/layout.js";
import { notice } from "../../ui/states.js";

/** @typedef {import("../../app/page.js").Page} Page */

/** @type {[string, string][]} */
const ACTIONS = [
  ["", "Receive"],
  ["PUBLISH", "Publish"],
  ["READ", "Subscribe"],
];
/** The findings that an explanation adds for a topic. */
const TOPIC_CODES = ["topic_matches", "topic_not_readable", "topic_not_subscribed"];

/**
 * @param {Page} page
 * @param {{id: string, kind: string, clientId?: string}} principal
 */
export function topicCheck(page, { id, kind, clientId }) {
  const result = h("div", { class: "stack", role: "status" });
  const isUser = kind === "user";
  const topic = textField({
    name: "topic",
    value: page.param("topic"),
    label: isUser ? "Topic" : "Would it receive this topic?",
    attributes: { class: "mono", required: true },
  });
  topic.classList.add("wide");
  const check = form({
    fields: [
      isUser && selectField({ name: "action", label: "Action", value: page.param("action"), options: ACTIONS }),
      topic,
      isUser && textField({ name: "clientId", label: "Client ID", value: clientId, attributes: { placeholder: "For ${clientid}" } }),
    ],
    footer: h("button", { type: "submit", class: "button" }, "Check"),
    submit: async (values) => {
      result.replaceChildren();
      const query = { action: values("action"), topic: values("topic"), clientId: values("clientId") };
      result.replaceChildren(...(await (query.action ? checkAccess(page, id, query) : checkDelivery(page, id, query.topic))));
    },
  });
  check.classList.add("inline");
  return [check, result];
}

/**
 * @param {Page} page
 * @param {string} userId
 * @param {import("../../app/api.js").Query} query
 */
async function checkAccess(page, userId, query) {
  /** @type {{allowed?: boolean, reason?: string}} */
  const { allowed, reason = "" } = await page.get(path`/mainstay/v1/users/${userId}/access`, query);
  return [notice(allowed ? "ok" : "error", h("strong", {}, allowed ? "Allowed" : "Denied"), h("p", {}, withCode(capitalize(reason))))];
}

/**
 * @param {Page} page
 * @param {string} principalId
 * @param {string} topic
 */
async function checkDelivery(page, principalId, topic) {
  /** @type {import("./diagnosis.js").Explanation} */
  const { findings = [] } = await page.get(path`/mainstay/v1/clients/${principalId}/explanation`, { topic });
  return findings
    .filter(({ code = "" }) => TOPIC_CODES.includes(code))
    .map(({ code, description, advice }) =>
      notice(
        code === "topic_matches" ? "ok" : "error",
        h("p", {}, withCode(description)),
        advice && h("p", { class: "muted" }, withCode(advice)),
      ),
    );
}
