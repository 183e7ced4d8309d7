// Creates, edits and deletes each kind of resource, and checks the result with the API or an MQTT client.
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import {
  api,
  connect,
  consoleLink,
  createBroker,
  createDevice,
  createRegistry,
  createTenant,
  dev,
  PASSWORD,
  unique,
  webhook,
} from "./cluster.js";
import { MARKUP, openTab } from "./tab.js";

const BAD_LOGIN = { code: 0x86 };

test("a registry in a new folder", async (t) => {
  const folderId = unique("folder");
  const list = async () => (await api("GET", `/iot-devices/v1/registries?folderId=${folderId}`)).registries;
  const tab = await openTab(t, consoleLink());
  await tab.go("#/registries");
  await tab.submit("Create registry", { Name: "plant", Folder: folderId }, "Create");
  const { username, password } = await tab.takeLogin();
  const backEnd = await connect(t, username, { password });

  await tab.submit("Edit", { Name: "factory", Labels: "site = berlin\n\ntier=1" }, "Save");
  await tab.seeHeading("factory");
  assert.deepEqual((await list())[0].labels, { site: "berlin", tier: "1" });

  await Promise.all([once(backEnd, "close"), tab.submit("Disable", {})]);
  await tab.click("Enable");
  await tab.main.getByRole("button", { name: "Disable" }).waitFor();
  await connect(t, username, { password });

  await tab.click("Delete");
  await tab.fill({ "Type factory to confirm": "plant" }, "Delete");
  await tab.see("Expected the name of the registry", tab.dialog);
  assert.equal((await list()).length, 1);
  await tab.fill({ "Type factory to confirm": "factory" }, "Delete");
  await tab.row(dev.registry.id).waitFor();
  assert.equal(await list(), undefined);
  assert.equal(await tab.row(username).count(), 0);
});

test("renaming keeps the line breaks of a description", async (t) => {
  const description = "first\r\nsecond\nthird";
  const { id } = await createRegistry({ description });
  const [tab, name] = [await openTab(t, consoleLink()), unique("renamed")];
  await tab.go(`#/registries/${id}`);
  await tab.submit("Edit", { Name: name }, "Save");
  await tab.seeHeading(name);
  assert.equal((await api("GET", `/iot-devices/v1/registries/${id}`)).description, description);
});

test("closing a dialog during its request does not lose the password", async (t) => {
  const registry = await createRegistry();
  const tab = await openTab(t, consoleLink());
  await tab.go(`#/registries/${registry.id}`);
  await tab.click("Create device");
  let hold;
  const held = new Promise((resolve) => (hold = resolve));
  await tab.page.route("**/iot-devices/v1/devices", (route) => hold(route), { times: 1 });
  await tab.fill({ Name: "slow" }, "Create");
  const request = await held;
  for (const name of ["Cancel", "Close"]) await tab.click(name, tab.dialog);
  await tab.page.keyboard.press("Escape");
  assert(await tab.dialog.isVisible());
  // Chromium lets a page prevent only the first Escape.
  await tab.page.keyboard.press("Escape");
  await request.continue();
  const { username, password } = await tab.takeLogin();
  await connect(t, username, { password });
});

test("publishing to a registry refuses a device of another", async (t) => {
  const [registry, other] = [await createRegistry(), await createRegistry()];
  const [own, foreign] = [await createDevice(registry), await createDevice(other)];
  const tab = await openTab(t, consoleLink());
  await tab.go(`#/topics?space=${registry.id}&tab=live`);
  await tab.see("Listening");
  tab.expectStatus(404);
  await tab.click("Publish");
  await tab.fill({ Topic: `$devices/${foreign.id}/events` }, "Publish");
  await tab.see(foreign.id, tab.dialog.getByRole("alert"));
  await tab.fill({ Topic: `$devices/${own.id}/events` }, "Publish");
  await tab.row(`$devices/${own.id}/events`).waitFor();
});

test("a device and its credentials", async (t) => {
  const registry = await createRegistry();
  const [device, other] = [await createDevice(registry), await createDevice(registry)];
  const address = `/iot-devices/v1/devices/${device.id}`;
  const tab = await openTab(t, consoleLink());
  await tab.go(`#/devices?space=${registry.id}&device=${other.id}`);
  await tab.seeColumn("Name", [other.name]);
  await tab.go(`#/devices?space=${registry.id}&device=${device.name}`);
  assert.equal(await tab.row(other.name).count(), 0);
  await tab.row(device.id).getByRole("link").click();
  await tab.seeHeading(device.name);

  // A refusal is shown in the dialog, and a field that was not edited keeps a concurrent change.
  tab.expectStatus(409);
  await tab.click("Edit");
  await tab.fill({ Name: other.name }, "Save");
  await tab.see(other.name, tab.dialog.getByRole("alert"));
  await api("PATCH", address, { updateMask: "description", description: "changed meanwhile" });
  await tab.fill({ Name: device.name, "Topic aliases": "hall/=$devices/{id}/" }, "Save");
  await tab.see("changed meanwhile");
  await tab.see(`hall/=$devices/${device.id}/`);

  await tab.selectTab("Credentials");
  await tab.submit("Add password", {}, "Add");
  const { password } = await tab.takeLogin();
  const { passwords } = await api("GET", `${address}/passwords`);
  const [old] = passwords.toSorted((a, b) => Date.parse(a.createdAt) - Date.parse(b.createdAt));
  await tab.submit(`Delete password ${old.id}`, {}, "Delete");
  await assert.rejects(connect(t, device.id), BAD_LOGIN);
  const client = await connect(t, device.id, { password });

  await tab.submit("Add certificate", { Certificate: readFileSync(dev.ca_file, "utf8") }, "Add");
  const { certificates } = await api("GET", `${address}/certificates`);
  await tab.submit(`Delete certificate ${certificates[0].fingerprint}`, {}, "Delete");
  await tab.see("No certificates");

  await Promise.all([once(client, "close"), tab.submit("Disable", {})]);
  await tab.see(/^Disabled$/);
  await tab.submit("Delete", {});
  await tab.row(other.name).waitFor();
  assert.equal(await tab.row(device.name).count(), 0);
});

test("a broker and its user", async (t) => {
  const [name, user] = [unique("home"), `user ${MARKUP}`];
  const tab = await openTab(t, consoleLink());
  await tab.go(`#/brokers?folder=${dev.folder_id}`);
  await tab.submit("Create broker", { Name: name, "Generate a password": false }, "Create");
  await tab.submit("Edit", { Description: "The house" }, "Save");
  await tab.see("The house");

  await tab.click("Create user");
  await tab.fill({ Name: user, Rules: "forbid publish config/#" }, "Create");
  await tab.see("Rule 1: expected allow or deny", tab.dialog);
  await tab.dialog.getByLabel("Rules").fill("deny publish config/#");
  await tab.see("can neither publish nor subscribe", tab.dialog);
  await tab.fill({ readwrite: true }, "Create");
  const { username, password } = await tab.takeLogin();
  await tab.seeHeading(user);
  const client = await connect(t, username, { password });
  await client.publishAsync("sensors/1", "", { qos: 1 });
  await assert.rejects(client.publishAsync("config/1", "", { qos: 1 }), { code: 0x87 });

  await tab.submit("Edit", { readwrite: false, readonly: true, Rules: "allow publish config/#" }, "Save");
  await client.publishAsync("config/1", "", { qos: 1 });
  await assert.rejects(client.publishAsync("sensors/1", "", { qos: 1 }), { code: 0x87 });

  await tab.selectTab("Credentials");
  const first = await tab.main.getByRole("cell").first().textContent();
  await tab.submit("Add password", { Password: PASSWORD }, "Add");
  await connect(t, username, { password });
  await tab.submit(`Delete password ${first}`, {}, "Delete");
  await assert.rejects(connect(t, username, { password }), BAD_LOGIN);
  await connect(t, username);

  await tab.submit("Delete", {});
  await tab.see("No users yet");
  await tab.submit("Delete", { [`Type ${name} to confirm`]: name });
  await tab.row(dev.broker.id).waitFor();
  assert.equal(await tab.row(name).count(), 0);
});

test("a webhook, its secret and its dead letters", async (t) => {
  const [broker, hook] = [await createTenant(t), await webhook(t, 400)];
  const publisher = await connect(t, broker.id);
  const tab = await openTab(t, consoleLink());
  await tab.go("#/integrations");
  const fields = {
    Name: "hook",
    Source: `${broker.name} (broker in ${broker.folderId})`,
    URL: hook.url,
    Format: "Plain JSON",
    "Bearer token": "secret-1",
  };
  await tab.submit("Create integration", fields, "Create");
  await tab.see("Nothing has matched its filters");

  await tab.submit("Edit", { "Topic filters": "sensors/#", Headers: "x-site=berlin", "Retry interval": "0.5s" }, "Save");
  await tab.see("sensors/#");
  await tab.click("Send a test");
  await tab.see("Not delivered", tab.dialog);
  await tab.fill({}, "Close");
  const [{ headers }] = hook.requests;
  assert.deepEqual([headers.authorization, headers["x-site"]], ["Bearer secret-1", "berlin"]);

  for (const number of [1, 2]) await publisher.publishAsync(`sensors/${MARKUP}`, `${number} ${MARKUP}`, { qos: 1 });
  await tab.see("2 dead letters");
  assert.equal(hook.requests.at(-1).body.topic, `sensors/${MARKUP}`);
  await tab.selectTab("Dead letters");
  await tab.see("HTTP 400", tab.row(`1 ${MARKUP}`));
  await tab.submit(`sensors/${MARKUP}`, {}, "Close");
  hook.status = 200;
  await Promise.all([once(hook.server, "request"), tab.click("Replay dead letter 1")]);
  await tab.submit("Delete all", {});
  await tab.see("No dead letters");

  hook.status = 500;
  await publisher.publishAsync("sensors/stuck", "3", { qos: 1 });
  await tab.selectTab("Blocking messages");
  await tab.click("Skip message 4");
  await tab.see("The backlog is empty");

  await tab.submit("Delete", {});
  await tab.seeHeading("Integrations");
  assert.deepEqual(await api("GET", `/mainstay/v1/integrations?brokerId=${broker.id}`), {});
});

test("a transform is tried on typed and live messages, and republishes", async (t) => {
  const broker = await createTenant(t);
  const client = await connect(t, broker.id, { clientId: "stove" });
  const program = 'select(.payload.temp > 30) | .topic = "alerts/\\(.levels[1])" | .payload.by = .client_id';
  const tab = await openTab(t, consoleLink());
  tab.expectStatus(400);
  await tab.go(`#/brokers/${broker.id}?tab=integrations`);
  await tab.click("Create integration");
  const output = tab.dialog.getByRole("status");
  const source = { Name: "hot", "Topic filters": "sensors/+\nmeters/#", Target: "Republish" };
  await tab.fill({ ...source, "jq program": ".\n| nope", "Sample topic": `sensors/${MARKUP}`, "Sample payload": "text" }, "Try");
  await tab.see("line 2, column 3: nope", output);
  await tab.fill({ "jq program": '.topic = "$SYS/x"' }, "Try");
  await tab.see("does not begin with $", output);
  await tab.fill({ "jq program": ".celsius = 31" }, "Try");
  await tab.see('the field "celsius" of a result is ignored', output);
  await tab.fill({ "jq program": '{topic: "public/a", temp: .payload}' }, "Try");
  await tab.see("a result has no payload", output);
  await tab.fill({ "jq program": "select(.temp > 30)" }, "Try");
  await tab.see(".payload.temp", output);
  await tab.dialog.getByLabel("jq program").fill(program);
  for (const [payload, expected] of [
    ["text", "dead letter"],
    ['{"temp":20}', "filtered"],
    ['{"temp":31}', `alerts/${MARKUP}`],
  ]) {
    await tab.dialog.getByLabel("Sample payload").fill(payload);
    await tab.dialog.getByLabel("Sample topic").press("Enter");
    await tab.see(expected, output);
  }
  await tab.audit();

  for (const [payload, expected] of [
    ["x".repeat(5000), "cut at 4 KiB"],
    ['{"temp":35}', '"by": "stove"'],
  ]) {
    await tab.click("Use a live message", tab.dialog);
    await tab.see("Waiting for a message", output);
    await client.publishAsync("sensors/not/matched", "{}", { qos: 1 });
    await client.publishAsync("sensors/hall", payload, { qos: 1 });
    await tab.see(expected, output);
  }
  assert.equal(await tab.dialog.getByLabel("Sample topic").inputValue(), "sensors/hall");
  await tab.click("Create", tab.dialog);
  await tab.see("Target: Republish");
  await tab.see(program);

  await client.subscribeAsync("alerts/#");
  const alert = once(client, "message", { signal: AbortSignal.timeout(20_000) });
  for (const temp of [20, 21, 40]) await client.publishAsync("sensors/hall", JSON.stringify({ temp }), { qos: 1 });
  assert.deepEqual((await alert).slice(0, 2).map(String), ["alerts/hall", '{"temp":40,"by":"stove"}']);
  await tab.see(/^2$/, tab.main.locator(".figures > *").filter({ hasText: "Filtered" }));
  await tab.submit("Edit", { "jq program": '{topic: "copy", payload}' }, "Save");
  await tab.see('{topic: "copy", payload}');
});

test("the forms of the other targets", async (t) => {
  // Nothing is published, and the address is that of the test's own server.
  const [broker, hook] = [await createBroker(), await webhook(t, 200)];
  const { host } = new URL(hook.url);
  const cases = {
    Webhook: [{ URL: hook.url, Format: "Lines" }, { webhook: { url: hook.url, format: "LINES" } }],
    Kafka: [
      { "Bootstrap servers": host, "Kafka topic": "events", Format: "Raw payload", "Use TLS": true },
      { kafka: { bootstrapServers: [host], topic: "events", format: "RAW", tls: {} } },
    ],
    PostgreSQL: [
      { URL: `postgres://iot@${host}/iot`, Table: "events", Columns: "event_id\ntemp", Password: "secret" },
      { postgres: { url: `postgres://iot@${host}/iot`, table: "events", columns: ["event_id", "temp"], password: "***" } },
    ],
    "MQTT broker": [{ URL: `mqtt://${host}`, "Remote prefix": "edge/" }, { mqtt: { url: `mqtt://${host}`, remotePrefix: "edge/" } }],
  };
  const tab = await openTab(t, consoleLink());
  for (const [kind, [fields, expected]] of Object.entries(cases)) {
    await tab.go(`#/brokers/${broker.id}?tab=integrations`);
    await tab.click("Create integration");
    await tab.dialog.getByLabel("Target").selectOption({ label: kind });
    await tab.fill({ Name: "target", ...fields }, "Create");
    await tab.see(`Target: ${kind}`);
    const [{ id, target }] = (await api("GET", `/mainstay/v1/integrations?brokerId=${broker.id}`)).integrations;
    assert.deepEqual(target, expected);
    await api("DELETE", `/mainstay/v1/integrations/${id}`);
  }
});
