import { path } from "../../app/api.js";
import { NONE, words } from "../../ui/format.js";
import { badge, card, code, link, twoLines } from "../../ui/layout.js";
import { POLL_MS } from "../../ui/live.js";
import { PAGE_SIZE, pagedTable } from "../../ui/table.js";
import { groupBadge, groupHref } from "../clients/groups.js";
import { clientKey, clientLink, connectionBadge } from "../clients/list.js";
import { loadStatus, stateBadge } from "../integrations/model.js";
import { ifFound } from "../resources/kinds.js";
import { streamsHref } from "../streams/model.js";
import { topicFilters } from "./filters.js";

/**
 * @typedef {object} Subscriber
 * @property {"client" | "group" | "integration" | "stream"} kind
 * @property {string} [name]
 * @property {{filter?: string, qos?: number}} [subscription]
 * @property {string} [principalId]
 * @property {string} [clientId]
 * @property {string} [node]
 * @property {boolean} [connected]
 * @property {string} [integrationId]
 * @property {import("../integrations/model.js").Status} [status] Of an integration; loaded separately.
 */

/**
 * @param {import("../../app/page.js").Page} page
 * @param {import("../spaces.js").Space[]} spaces
 */
export function subscribersTab(page, spaces) {
  /** @param {Subscriber} subscriber */
  function name(subscriber) {
    if (subscriber.kind === "client") return twoLines(clientLink(subscriber), subscriber.name);
    if (subscriber.kind === "integration") return link(path`#/integrations/${subscriber.integrationId}`, subscriber.name);
    if (subscriber.kind === "stream") return link(streamsHref(page.param("space")), subscriber.name);
    return link(groupHref({ spaceId: page.param("space"), name: subscriber.name, filter: sharedFilter(subscriber) }), subscriber.name);
  }

  /** @param {Subscriber} row */
  async function withStatus(row) {
    return row.integrationId ? { ...row, status: await ifFound(loadStatus(page, row.integrationId)) } : row;
  }

  const subscribers = pagedTable(page, {
    label: "Subscribers",
    every: POLL_MS,
    load: async (pageToken) => {
      const query = { topic: page.param("topic"), pageSize: PAGE_SIZE, pageToken };
      /** @type {{subscribers?: Subscriber[], nextPageToken?: string, missingNodes?: string[]}} */
      const response = query.topic ? await page.get(path`/mainstay/v1/spaces/${page.param("space")}/subscribers`, query) : {};
      return { ...response, rows: await Promise.all((response.subscribers ?? []).map(withStatus)) };
    },
    key: (row) => [row.kind, row.name, clientKey(row), row.subscription?.filter].join(" "),
    empty: () =>
      page.param("topic")
        ? { icon: "topic", title: "No subscribers", text: "No client, group, integration or stream receives this topic." }
        : { icon: "search", title: "Enter a topic", text: "See which clients, groups, integrations and streams receive its messages." },
    columns: [
      { title: "Subscriber", cell: name },
      { title: "Kind", cell: (row) => words(row.kind) },
      { title: "Filter", cell: (row) => code(row.subscription?.filter) },
      { title: "State", kind: "status", cell: state },
      { title: "Node", cell: (row) => row.node ?? row.status?.node ?? NONE },
      { title: "QoS", kind: "number", cell: (row) => row.subscription?.qos ?? 0 },
    ],
  });
  return [topicFilters(page, spaces, "topic", subscribers.reset), card({}, subscribers.element)];
}

/** @param {Subscriber} subscriber */
function state({ kind, connected, status }) {
  if (kind === "integration") return stateBadge(status);
  if (kind === "stream") return badge("Recording", "ok");
  return kind === "group" && !connected ? groupBadge({}) : connectionBadge(connected);
}

/** @param {Subscriber} group */
function sharedFilter({ subscription }) {
  return subscription?.filter?.replace(/^\$share\/[^/]+\//, "");
}
