// One registry or broker.

import { send, withQuery } from "../../app/api.js";
import { reload } from "../../app/router.js";
import { button } from "../../ui/button.js";
import { confirmDialog } from "../../ui/dialog.js";
import { capitalize } from "../../ui/format.js";
import { card, code, columns, pageHeader } from "../../ui/layout.js";
import { tabs } from "../../ui/tabs.js";
import { clientsTable } from "../clients/list.js";
import { integrationsList } from "../integrations/integrations.js";
import { spaceTitle } from "../spaces.js";
import { usersList } from "../users/users.js";
import { connectCard, loginOf } from "./connect.js";
import { resourceCredentials } from "./credentials.js";
import { detailsCard, liveLink, resourceActions } from "./details.js";
import { devicesList } from "./devices.js";
import { apiPath, loadSpace, nameOf, REGISTRY } from "./kinds.js";
import { logCard } from "./log.js";
import { disabledBadge } from "./spaces.js";

/** @typedef {import("./kinds.js").Space} Space */

/**
 * @param {import("./kinds.js").Kind} kind
 * @returns {import("../../app/router.js").Render}
 */
export function spacePage(kind) {
  return async (page) => {
    const space = await loadSpace(page, kind, page.param("id"));
    const list = `#/${kind.plural}`;
    const header = pageHeader({
      title: nameOf(space),
      description: space.description,
      status: disabledBadge(space),
      parents: [[capitalize(kind.plural), list], space.tenant !== undefined && [space.tenant, withQuery(list, { folder: space.tenant })]],
      actions: [liveLink(space.id), ...resourceActions(kind, space, list, kind === REGISTRY && disableButton(space))],
    });
    const content = tabs(page, [
      kind === REGISTRY && { id: "devices", label: "Devices", render: (tab) => devicesList(tab, () => space) },
      { id: "users", label: "Users", render: (tab) => usersList(tab, () => space) },
      { id: "clients", label: "Clients", render: (tab) => card({}, clientsTable(tab, () => ({ spaceId: space.id })).element) },
      { id: "integrations", label: "Integrations", render: (tab) => integrationsList(tab, space) },
      { id: "credentials", label: "Credentials", render: (tab) => resourceCredentials(tab, kind, space.id) },
      { id: "log", label: "Log", render: (tab) => logCard(tab, kind, space.id) },
      { id: "details", label: "Details", render: () => details(space) },
    ]);
    return [header, content];
  };
}

/** @param {Space} space */
function details(space) {
  /** @type {[string, import("../../ui/dom.js").Child][]} */
  const topics =
    space.kind === REGISTRY
      ? [
          ["Subscribes to", code("$devices/+/events")],
          ["Publishes to", code("$devices/DEVICE_ID/commands")],
        ]
      : [["Topics", "Any that do not start with $"]];
  return columns(detailsCard(space, [["Folder", code(space.folderId)]]), connectCard(loginOf(space.kind, space.id), topics));
}

/** @param {Space} registry */
function disableButton(registry) {
  const address = apiPath(REGISTRY, registry.id);
  if (registry.status === "DISABLED") return button("Enable", () => send("POST", `${address}:enable`, {}).then(reload), { icon: "play" });
  const disable = () =>
    confirmDialog({
      title: `Disable ${spaceTitle(registry)}?`,
      text: "This closes the connections of all its devices and users, and refuses new ones until you enable it.",
      action: "Disable",
      submit: () => send("POST", `${address}:disable`, {}),
    });
  return button("Disable", async () => (await disable()) && reload(), { icon: "pause" });
}
