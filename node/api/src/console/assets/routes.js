// The pages of the console and the entries of its navigation.

import { clientPage } from "./pages/clients/client.js";
import { clientsPage } from "./pages/clients/clients.js";
import { nodesPage } from "./pages/cluster/nodes.js";
import { overviewPage } from "./pages/cluster/overview.js";
import { integrationPage } from "./pages/integrations/integration.js";
import { integrationsPage } from "./pages/integrations/integrations.js";
import { devicesPage, usersPage } from "./pages/resources/contents.js";
import { devicePage } from "./pages/resources/device.js";
import { BROKER, REGISTRY } from "./pages/resources/kinds.js";
import { spacePage } from "./pages/resources/space.js";
import { spacesPage } from "./pages/resources/spaces.js";
import { topicsPage } from "./pages/topics/topics.js";
import { userPage } from "./pages/users/user.js";

/** @type {import("./app/router.js").Route[]} */
export const ROUTES = [
  { path: "/", section: "/", render: overviewPage },
  { path: "/nodes", section: "/nodes", render: nodesPage },
  { path: "/clients", section: "/clients", render: clientsPage },
  { path: "/clients/:principal", section: "/clients", render: clientPage },
  { path: "/topics", section: "/topics", render: topicsPage },
  { path: "/registries", section: "/registries", render: spacesPage(REGISTRY) },
  { path: "/registries/:id", section: "/registries", render: spacePage(REGISTRY) },
  { path: "/registries/:space/users/:id", section: "/users", render: userPage(REGISTRY) },
  { path: "/devices", section: "/devices", render: devicesPage },
  { path: "/devices/:id", section: "/devices", render: devicePage },
  { path: "/brokers", section: "/brokers", render: spacesPage(BROKER) },
  { path: "/brokers/:id", section: "/brokers", render: spacePage(BROKER) },
  { path: "/brokers/:space/users/:id", section: "/users", render: userPage(BROKER) },
  { path: "/users", section: "/users", render: usersPage },
  { path: "/integrations", section: "/integrations", render: integrationsPage },
  { path: "/integrations/:id", section: "/integrations", render: integrationPage },
];

/** @type {import("./app/shell.js").NavigationGroup[]} */
export const NAVIGATION = [
  {
    title: "Monitor",
    entries: [
      { path: "/", label: "Overview", icon: "overview" },
      { path: "/nodes", label: "Nodes", icon: "node", needsOnAllFolders: "monitor" },
      { path: "/clients", label: "Clients", icon: "client" },
      { path: "/topics", label: "Topics", icon: "topic" },
    ],
  },
  {
    title: "Manage",
    entries: [
      { path: "/registries", label: "Registries", icon: "registry" },
      { path: "/devices", label: "Devices", icon: "device" },
      { path: "/brokers", label: "Brokers", icon: "broker" },
      { path: "/users", label: "Users", icon: "user" },
      { path: "/integrations", label: "Integrations", icon: "integration" },
    ],
  },
];
