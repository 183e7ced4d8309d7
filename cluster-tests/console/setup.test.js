// Issuers that ask a server, secret references, and applying a file.
import assert from "node:assert/strict";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { test } from "node:test";

import { api, connect, consoleLink, createTenant, createUser, dev, PASSWORD } from "./cluster.js";
import { MARKUP, openTab } from "./tab.js";

/** Checks logins as a service written for EMQX does, if the request has its current `token`. */
async function loginService(t, token) {
  const service = { token };
  const server = createServer(async (request, response) => {
    const { password } = await json(request);
    const acl = [{ permission: "allow", action: "publish", topic: MARKUP }];
    const reply = password === PASSWORD ? { result: "allow", acl, client_attrs: { site: "north" } } : { result: "deny" };
    const status = request.headers.authorization === `Bearer ${service.token}` ? 200 : 500;
    response.writeHead(status, { "content-type": "application/json", connection: "close" }).end(JSON.stringify(reply));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close());
  return Object.assign(service, { url: `http://127.0.0.1:${server.address().port}/auth` });
}

async function testLogin(tab, Username, Password, ...texts) {
  await tab.click("Test a login");
  await tab.fill({ Username, Password }, "Test");
  for (const text of texts) await tab.see(text, tab.dialog);
  await tab.click("Close", tab.dialog);
}

test("an HTTP issuer with a stored secret, and then a reference", async (t) => {
  const [broker, service] = [await createTenant(t), await loginService(t, "stored-token")];
  const tab = await openTab(t, consoleLink());
  await tab.go(`#/issuers?space=${broker.id}`);
  await tab.click("Create issuer");
  await tab.dialog.getByLabel("Kind").selectOption({ label: "HTTP service" });
  await tab.fill({ Name: "backend", URL: service.url, "Bearer token": service.token, "Logins to create": "5" }, "Create");
  await tab.seeHeading("backend");
  await tab.submit("Edit", { Cache: "90s" }, "Save");
  await tab.see("90s");
  await testLogin(tab, "alice", PASSWORD, /^Accepted$/, `allow publish ${MARKUP}`, "site=north");
  await testLogin(tab, "alice", "wrong", /^Refused$/);
  service.token = "token-from-file";
  await testLogin(tab, "alice", PASSWORD, /^Failed/, "500");

  writeFileSync(`${process.env.SECRETS_DIRECTORY}/backend`, `${service.token}\n`);
  await tab.submit("Edit", { "Bearer token": "${secret.backend}" }, "Save");
  await tab.see("${secret.backend}");
  await tab.audit();
  await tab.click("Edit");
  assert.equal(await tab.dialog.getByLabel("Bearer token").getAttribute("type"), "text");
  await tab.click("Cancel", tab.dialog);
  await (await connect(t, `${broker.id}/alice`)).publishAsync(MARKUP, "", { qos: 1 });
});

test("an MQTT issuer", async (t) => {
  const [old, broker] = [await createTenant(t), await createTenant(t)];
  await createUser(old, "alice");
  const tab = await openTab(t, consoleLink());
  await tab.go(`#/issuers?space=${broker.id}`);
  await tab.click("Create issuer");
  await tab.dialog.getByLabel("Kind").selectOption({ label: "Old MQTT broker" });
  await tab.fill({ Name: "old", URL: `mqtt://${dev.nodes[2].mqtt}` }, "Create");
  await tab.seeHeading("old");
  await tab.submit("Edit", { Timeout: "8s" }, "Save");
  await tab.see("8s");
  await testLogin(tab, `${old.id}/alice`, PASSWORD, /^Refused$/, "the login name contains /");
  await testLogin(tab, old.id, PASSWORD, /^Accepted$/);
});

test("applying a file", async (t) => {
  const broker = await createTenant(t);
  await createUser(broker, MARKUP);
  const users = async () => (await api("GET", `/mainstay/v1/spaces/${broker.id}/users`)).users.map((user) => user.name);
  const content = `folder = "${broker.folderId}"

[[broker]]
name = "${broker.name}"
prune = true

[[broker.user]]
name = "jürgen"
password = "${PASSWORD}"
`;
  const tab = await openTab(t, consoleLink());
  const choose = (buffer) => tab.main.getByLabel("File").setInputFiles({ name: "apply.toml", mimeType: "text/plain", buffer });
  await tab.go("#/apply");
  tab.expectStatus(400);
  await tab.main.getByLabel("Content").fill(`\n\n${MARKUP}`);
  await tab.click("Dry run");
  await tab.see(/line 3/i, tab.main.getByRole("alert"));
  await choose(Buffer.from(content, "latin1"));
  await tab.see("Save it as UTF-8");

  await choose(Buffer.from(`\ufeff${content.replaceAll("\n", "\r\n")}`, "utf16le"));
  await tab.page.waitForFunction((content) => document.querySelector("main textarea").value === content, content);
  await tab.click("Dry run");
  await tab.see("Create", tab.row("jürgen"));
  await tab.see("Delete", tab.row(MARKUP));
  await tab.audit();
  assert.deepEqual(await users(), [MARKUP]);
  await tab.main.getByLabel("Content").fill(`${content}\n`);
  await tab.row(MARKUP).waitFor({ state: "detached" });

  await tab.click("Dry run");
  await tab.submit("Apply", {});
  await tab.see(/^Applied$/);
  await tab.see("1 created, 0 updated, 1 deleted, 1 unchanged");
  assert.deepEqual(await users(), ["jürgen"]);
  await tab.click("Dry run");
  await tab.see("The cluster matches the file");
});

test("Apply shows a new plan instead of deleting a user that the dry run did not list", async (t) => {
  const broker = await createTenant(t);
  const users = async () => (await api("GET", `/mainstay/v1/spaces/${broker.id}/users`)).users.map((user) => user.name);
  const tab = await openTab(t, consoleLink());
  await tab.go("#/apply");
  const content = `folder = "${broker.folderId}"\n[[broker]]\nname = "${broker.name}"\nprune = true\nuser = [{ name = "listed" }]`;
  await tab.main.getByLabel("Content").fill(content);
  await tab.click("Dry run");
  await tab.see("1 created, 0 updated, 0 deleted");
  await createUser(broker, "later");
  tab.expectStatus(409);
  await tab.submit("Apply", {});
  assert.deepEqual(await users(), ["later"]);
  await tab.see("has changed since that dry run");
  await tab.see("Delete", tab.row("later"));
  await tab.submit("Apply", {});
  await tab.see(/^Applied$/);
  assert.deepEqual(await users(), ["listed"]);
});
