import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { request } from "node:https";
import { createInterface } from "node:readline";
import { test } from "node:test";

import { BINARY, consoleLink, createToken, DATA, dev, linkIn, unique } from "./cluster.js";
import { openTab } from "./tab.js";

test("the console works through the local socket", async (t) => {
  const server = spawn(BINARY, ["console", "--data", DATA], { stdio: ["ignore", "pipe", "inherit"] });
  t.after(() => server.kill());
  const [line] = await once(createInterface(server.stdout), "line");
  const tab = await openTab(t, linkIn(line));
  await tab.see("The cluster is healthy");
  await tab.click("Sign out", tab.page);
});

test("a wrong token is refused, and a session lasts until its user signs out", async (t) => {
  const { origin } = new URL(consoleLink());
  const tab = await openTab(t, `${origin}/console`);
  const { page } = tab;
  const signIn = async (token) => {
    await page.getByLabel("API token").fill(token);
    await page.keyboard.press("Enter");
  };
  tab.expectStatus(401);
  await signIn("no-such-token-of-this-cluster");
  await page.getByRole("alert").getByText(/token/i).waitFor();
  await tab.audit();

  await signIn(await createToken("operator"));
  await tab.seeHeading("Overview");
  await page.reload();
  await tab.seeHeading("Overview");
  await tab.click("Sign out", page);
  await page.reload();
  await tab.seeHeading("Sign in to the console");
  assert.equal(await page.evaluate(() => sessionStorage.length), 0);
});

test("a console is not sent the token of one under another prefix of its origin", async (t) => {
  const authorized = new Set();
  const proxy = createServer((incoming, response) => {
    const [, prefix, path] = /^\/([^/]*)(.*)/.exec(incoming.url);
    if (incoming.headers.authorization) authorized.add(prefix);
    const options = { method: incoming.method, headers: incoming.headers, ca: readFileSync(dev.ca_file) };
    const forward = (reply) => reply.pipe(response.writeHead(reply.statusCode, reply.headers));
    incoming.pipe(request(`https://${dev.nodes[0].api}${path}`, options, forward));
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  const origin = `http://127.0.0.1:${proxy.address().port}`;
  const tab = await openTab(t, `${origin}/prod/console/#token=${await createToken("viewer")}`);
  t.after(() => proxy.close());
  await tab.page.goto(`${origin}/test/console/`);
  await tab.settled();
  assert.deepEqual([...authorized], ["prod"]);
  await tab.seeHeading("Sign in to the console");
  await tab.page.goto(`${origin}/prod/console/`);
  await tab.seeHeading("Overview");
});

test("a new tenant sees the next step, and nothing of another folder", async (t) => {
  const tab = await openTab(t, consoleLink(await createToken("editor", unique("tenant"))));
  await tab.audit();
  const nextSteps = {
    "#/registries": "Create a registry, then add its devices",
    "#/devices": "No registries yet",
    "#/brokers": "No brokers yet",
    "#/users": "No registries or brokers yet",
    "#/roles": "No registries or brokers yet",
    "#/routes": "No routes",
    "#/topics": "No registries or brokers yet",
    "#/integrations": "No integrations yet",
    "#/clients": "No clients found",
  };
  for (const [hash, text] of Object.entries(nextSteps)) {
    await tab.go(hash);
    await tab.see(text);
  }

  // By keyboard alone.
  await tab.go("#/brokers");
  for (const key of ["Tab", "Enter"]) await tab.page.keyboard.press(key);
  await tab.page.keyboard.type("first\n");
  await tab.see("Copy the password now", tab.dialog);
  await tab.page.keyboard.press("Escape");
  await tab.seeHeading("first");
});
