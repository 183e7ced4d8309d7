// The routes, which select the registry or broker of a connection.

import { send } from "../../app/api.js";
import { canOnAllFolders } from "../../app/session.js";
import { createButton, rowButton } from "../../ui/button.js";
import { editDialog } from "../../ui/changes.js";
import { confirmDialog, formDialog } from "../../ui/dialog.js";
import { filterBar, searchField, selectField, selectWithFields, textField } from "../../ui/form.js";
import { badge, card, code, link, pageHeader } from "../../ui/layout.js";
import { matching } from "../../ui/sorting.js";
import { unlessSearched } from "../../ui/states.js";
import { pagedTable } from "../../ui/table.js";
import { toast } from "../../ui/toast.js";
import { href, toSpace } from "../resources/kinds.js";
import { findSpace, loadSpaces, requiredChoice, spaceTitle } from "../spaces.js";

/** @typedef {import("../../app/page.js").Page} Page */
/** @typedef {import("../spaces.js").Space} Space */
/** @typedef {{serverName?: string, listener?: string, spaceId: string, allowAnonymous?: boolean, allowAnyLogin?: boolean}} Route */

const LISTENERS = ["mqtt", "mqtts", "ws", "wss"];
/** @type {[string, string][]} */
const KINDS = [
  ["default", "All other connections"],
  ["listener", "A listener"],
  ["serverName", "A TLS server name"],
];
const ANONYMOUS = { refused: "Refused", allowAnonymous: "Without credentials", allowAnyLogin: "Any unknown login" };

/** @param {Page} page */
export async function routesPage(page) {
  const spaces = await loadSpaces(page);
  const mayChange = canOnAllFolders("administer");
  const target = (/** @type {Route} */ route) => toSpace(findSpace(spaces, route.spaceId));
  const create = async () => (await createRoute(page, spaces)) && list.refresh();
  const edit = async (/** @type {Route} */ route) => (await editRoute(page, spaces, route)) && list.refresh();
  const remove = async (/** @type {Route} */ route) => (await deleteDialog(route)) && list.refresh();
  const actions = (/** @type {Route} */ route) => [
    rowButton("edit", `Edit the ${routeName(route)}`, () => edit(route)),
    rowButton("trash", `Delete the ${routeName(route)}`, () => remove(route)),
  ];
  /** @type {ReturnType<typeof pagedTable>} */
  const list = pagedTable(page, {
    label: "Routes",
    load: async () => ({
      rows: matching(await loadRoutes(page), page.param("search"), (route) => [scope(route), spaceTitle(target(route))]),
    }),
    key: routeName,
    sortedBy: "Applies to",
    empty: unlessSearched(page, "search", {
      icon: "route",
      title: "No routes",
      text: "Without a route, a username needs the prefix ID/ of its registry or broker.",
    }),
    columns: [
      { title: "Applies to", sort: (route) => `${route.serverName ? 0 : route.listener ? 1 : 2} ${scope(route)}`, cell: scope },
      {
        title: "Leads to",
        sort: (route) => spaceTitle(target(route)),
        cell: (route) => link(href(target(route).kind, route.spaceId), spaceTitle(target(route))),
      },
      {
        title: "Anonymous clients",
        cell: (route) => badge(ANONYMOUS[anonymousAccess(route)], route.allowAnonymous ? "warning" : "neutral"),
      },
      mayChange && { title: "Actions", kind: "actions", cell: actions },
    ],
  });
  const description = "A route selects where a username is looked up: first by TLS server name, then by listener.";
  return [
    pageHeader({ title: "Routes", description, actions: mayChange && createButton("route", create) }),
    filterBar(page, list.reset, searchField(page, "search", "Server name, listener or broker")),
    card({}, list.element),
  ];
}

/** @param {Page} page */
export async function loadRoutes(page) {
  /** @type {{routes?: Route[]}} */
  const { routes = [] } = await page.get("/mainstay/v1/routes");
  return routes;
}

/** @param {Route} route */
function scope({ serverName, listener }) {
  if (serverName) return `Server name ${serverName}`;
  return listener ? `Listener ${listener}` : "All other connections";
}

/** @param {{serverName?: string, listener?: string}} route */
function routeName({ serverName, listener }) {
  return serverName || listener ? `route of ${serverName || listener}` : "default route";
}

/** @param {Route} route */
function anonymousAccess({ allowAnonymous, allowAnyLogin }) {
  if (allowAnyLogin) return "allowAnyLogin";
  return allowAnonymous ? "allowAnonymous" : "refused";
}

/**
 * @param {Page} page
 * @param {Space[]} spaces
 */
function createRoute(page, spaces) {
  if (spaces.length === 0) throw new Error("Create a registry or a broker first: a route leads to one.");
  const scopeFields = (/** @type {string} */ kind) => [
    kind === "listener" && selectField({ name: "listener", label: "Listener", options: LISTENERS.map((name) => [name, name]) }),
    kind === "serverName" &&
      textField({ name: "serverName", label: "Server name", attributes: { required: true, placeholder: "mqtt.example.com" } }),
  ];
  return formDialog({
    title: "Create route",
    action: "Create",
    fields: [selectWithFields({ name: "kind", label: "Applies to", options: KINDS }, scopeFields), routeFields(spaces, undefined)],
    submit: async (values) => {
      const key = { serverName: values("serverName").trim().toLowerCase().replace(/\.$/, ""), listener: values("listener") };
      // The API would change it, and so redirect another tenant's clients.
      if (await loadRoute(page, key)) throw new Error(`The ${routeName(key)} already exists.`);
      await send("POST", "/mainstay/v1/routes:set", { ...key, ...requestOf(values) });
      toast("Saved");
    },
  });
}

/**
 * @param {Page} page
 * @param {Space[]} spaces
 * @param {Route} route
 */
function editRoute(page, spaces, route) {
  return editDialog({
    title: `Edit the ${routeName(route)}`,
    stored: route,
    load: async () => (await loadRoute(page, route)) ?? Promise.reject(new Error(`The ${routeName(route)} was deleted.`)),
    fields: (route) => routeFields(spaces, route),
    save: (values, changed, current) => {
      const address = "/mainstay/v1/routes:set";
      if (changed.includes("anonymous")) {
        const updateMask = changed.join(",").replace("anonymous", "allowAnonymous,allowAnyLogin");
        return send("POST", address, { ...route, ...requestOf(values), updateMask });
      }
      // A route that moves takes its anonymous access from the request, and must not open its new target unseen.
      if (current.allowAnonymous && anonymousAccess(current) !== anonymousAccess(route))
        throw new Error("Not saved: “Anonymous clients” was changed elsewhere. Reload the page to see it.");
      return send("POST", address, { ...current, spaceId: values("spaceId"), updateMask: "spaceId" });
    },
  });
}

/**
 * @param {Page} page
 * @param {{serverName?: string, listener?: string}} key
 */
async function loadRoute(page, { serverName = "", listener = "" }) {
  return (await loadRoutes(page)).find((other) => (other.serverName ?? "") === serverName && (other.listener ?? "") === listener);
}

/**
 * @param {Space[]} spaces
 * @param {Route | undefined} route Absent for a new one.
 */
function routeFields(spaces, route) {
  const choices = route && !spaces.some(({ id }) => id === route.spaceId) ? [...spaces, findSpace(spaces, route.spaceId)] : spaces;
  return [
    selectField({
      name: "spaceId",
      label: "Leads to",
      value: route?.spaceId,
      hint: "Users of the previous target then need the prefix ID/ on these connections.",
      options: requiredChoice(choices),
      attributes: { required: true },
    }),
    selectField({
      name: "anonymous",
      label: "Anonymous clients",
      value: route && anonymousAccess(route),
      options: Object.entries(ANONYMOUS),
      hint: ["They connect as the anonymous user, which ", code("mainstay user add --anonymous"), " creates."],
    }),
  ];
}

/** @param {import("../../ui/form.js").Values} values */
function requestOf(values) {
  const anonymous = values("anonymous");
  return { spaceId: values("spaceId"), allowAnonymous: anonymous !== "refused", allowAnyLogin: anonymous === "allowAnyLogin" };
}

/** @param {Route} route */
function deleteDialog(route) {
  const { serverName, listener } = route;
  return confirmDialog({
    title: `Delete the ${routeName(route)}?`,
    text: "Its clients then take the next route that applies. Without one, their usernames need the prefix ID/.",
    action: "Delete",
    submit: () => send("POST", "/mainstay/v1/routes:delete", { serverName, listener }).then(() => toast("Deleted the route")),
  });
}
