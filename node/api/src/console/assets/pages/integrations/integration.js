// One integration: its health, settings and dead letters.

import { send, withQuery } from "../../app/api.js";
import { reload } from "../../app/router.js";
import { can } from "../../app/session.js";
import { button, copyable, copyableBlock } from "../../ui/button.js";
import { dialog } from "../../ui/dialog.js";
import { h } from "../../ui/dom.js";
import { bytes, capitalize, dateTime } from "../../ui/format.js";
import { card, code, columns, facts, link, pageHeader } from "../../ui/layout.js";
import { codeLines } from "../../ui/lines.js";
import { live, POLL_MS } from "../../ui/live.js";
import { settingFact } from "../../ui/settings.js";
import { notice } from "../../ui/states.js";
import { tabs } from "../../ui/tabs.js";
import { BROKER, href, loadSpace, REGISTRY } from "../resources/kinds.js";
import { spaceTitle } from "../spaces.js";
import { blockingCard } from "./blocking.js";
import { deadLettersCard } from "./dead-letters.js";
import { deleteIntegration, editIntegration } from "./editing.js";
import { findings, healthFigures } from "./health.js";
import { integrationPath, loadStatus, stateBadge, TARGET_NAMES, targetOf } from "./model.js";
import { replayCard, startReplay } from "./replay.js";
import { DELIVERY, targetSettings } from "./settings.js";

/** @typedef {import("../../app/page.js").Page} Page */
/** @typedef {import("../resources/kinds.js").Space} Space */
/** @typedef {import("./model.js").Integration} Integration */

/** @param {Page} page */
export async function integrationPage(page) {
  /** @type {Integration} */
  const integration = await page.get(integrationPath(page.param("id")));
  const { id, registryId, brokerId } = integration;
  const space = await loadSpace(page, registryId ? REGISTRY : BROKER, registryId ?? brokerId);
  const parent = "#/integrations";
  const header = pageHeader({
    title: integration.name,
    description: integration.description,
    status: live(page, { every: POLL_MS, load: () => loadStatus(page, id), render: stateBadge }).element,
    parents: [
      ["Integrations", parent],
      [spaceTitle(space), withQuery(href(space.kind, space.id), { tab: "integrations" })],
    ],
    actions: can("change") && actions(page, integration, space, parent),
  });
  const content = tabs(page, [
    { id: "overview", label: "Overview", render: (tab) => overview(tab, integration, space) },
    can("change") && { id: "blocking", label: "Blocking messages", render: (tab) => blockingCard(tab, id) },
    can("change") && { id: "dead-letters", label: "Dead letters", render: (tab) => deadLettersCard(tab, id) },
  ]);
  return [header, content];
}

/**
 * @param {Page} page
 * @param {Integration} integration
 * @param {Space} space
 * @param {string} parent
 */
function actions(page, integration, space, parent) {
  const address = integrationPath(integration.id);
  const isEditable = !integration.export;
  return [
    !integration.target?.republish && button("Send a test", () => testDialog(page, integration), { icon: "send" }),
    integration.mqttTopics && button("Replay a stream", () => startReplay(page, integration, space.id), { icon: "history" }),
    integration.paused
      ? button("Resume", () => send("POST", `${address}:resume`, {}).then(reload), { icon: "play" })
      : button("Pause", () => send("POST", `${address}:pause`, {}).then(reload), { icon: "pause" }),
    isEditable && button("Edit", () => editIntegration(integration), { icon: "edit" }),
    isEditable && button("Delete", () => deleteIntegration(integration, parent), { kind: "danger", icon: "trash" }),
  ];
}

/**
 * @param {Page} page
 * @param {Integration} integration
 */
function testDialog(page, integration) {
  const address = integrationPath(integration.id);
  const result = live(page, {
    load: () => /** @type {Promise<{delivered?: boolean, response?: string}>} */ (send("POST", `${address}:test`, {})),
    render: ({ delivered, response }) =>
      notice(delivered ? "ok" : "error", h("strong", {}, delivered ? "Delivered" : "Not delivered"), h("div", {}, code(response))),
  });
  const { settings } = targetOf(integration);
  const text =
    settings.columns || settings.format === "LINES" || settings.format === "ARRAY"
      ? h("p", {}, "The target receives an empty batch.")
      : h(
          "p",
          {},
          "The target receives ",
          code('{"mainstay":"test"}'),
          integration.transform ? " without the transform." : " like any other message.",
        );
  dialog("Test message", text, h("div", { "aria-live": "polite" }, result.element));
}

/**
 * @param {Page} page
 * @param {Integration} integration
 * @param {Space} space
 */
function overview(page, integration, space) {
  /** @type {import("../../ui/live.js").Live} */
  const health = live(page, {
    every: POLL_MS,
    load: () => loadStatus(page, integration.id),
    render: (status) =>
      h(
        "div",
        { class: "stack" },
        findings(integration, space, status),
        healthFigures(integration, status),
        status.replay && replayCard({ id: integration.id, spaceId: space.id }, status.replay, health.refresh),
      ),
  });
  const source = facts([
    [capitalize(space.kind.noun), link(href(space.kind, space.id), spaceTitle(space))],
    ["Topic filters", codeLines(integration.mqttTopics)],
    ["Connection events", integration.connectionEvents ? "Forwarded" : "Not forwarded"],
    integration.export && ["Data stream export", "Change or delete it through its export."],
    ["ID", copyable(integration.id, "Copy the ID")],
    ["Created", dateTime(integration.createdAt)],
  ]);
  const { kind } = targetOf(integration);
  const { address, security } = targetSettings(kind);
  const limit = /** @type {string | undefined} */ (integration.delivery?.backlogBytes);
  const target = facts(
    [...address, ...security, ...DELIVERY].map((setting) =>
      limit && setting.path === "delivery.backlogBytes" ? ["Backlog limit", bytes(limit)] : settingFact(setting, integration),
    ),
  );
  return [
    health.element,
    integration.transform && card({ title: "Transform" }, copyableBlock(integration.transform, "Copy the program")),
    columns(card({ title: "Source" }, source), card({ title: `Target: ${TARGET_NAMES[kind]}` }, target)),
  ];
}
