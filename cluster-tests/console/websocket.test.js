// A web page as an MQTT client over wss.
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { createInterface } from "node:readline";
import { test } from "node:test";

import { launch } from "./browser.js";
import { BINARY, DATA, dev, PASSWORD } from "./cluster.js";

/** The port of a new node with the user `dashboard`. Other tests give the shared cluster certificate logins. */
async function startNode(t) {
  const data = mkdtempSync(`${tmpdir()}/mainstay-`);
  const env = {
    ...process.env,
    MAINSTAY_ADMIN_ADDRESSES: "127.0.0.1:0",
    MAINSTAY_LISTENERS_WSS_ADDRESSES: "127.0.0.1:0",
    MAINSTAY_LISTENERS_WSS_CERTIFICATE_FILE: `${DATA}/n0/server.crt`,
    MAINSTAY_LISTENERS_WSS_KEY_FILE: `${DATA}/n0/server.key`,
  };
  const node = spawn(BINARY, ["serve", "--data", data], { env, stdio: ["ignore", "ignore", "pipe"] });
  const exited = once(node, "exit");
  t.after(async () => {
    node.kill("SIGKILL");
    await exited;
    rmSync(data, { recursive: true });
  });
  let log = "";
  for await (const line of createInterface(node.stderr)) {
    log += `${line}\n`;
    if (line.includes("no MQTT client can log in yet")) break;
  }
  node.stderr.resume();
  execFileSync(BINARY, ["user", "add", "dashboard", "--password", PASSWORD, "--data", data], { stdio: "pipe" });
  return (/wss:\/\/127.0.0.1:(\d+)/.exec(log) ?? assert.fail(log))[1];
}

test("a page connects over wss, with 9 kB of cookies", { timeout: 120_000 }, async (t) => {
  const port = await startNode(t);
  const browser = await launch();
  t.after(() => browser.close());
  const context = await browser.newContext({ ignoreHTTPSErrors: true, bypassCSP: true });
  const page = await context.newPage();
  // Any HTTPS page of the same host will do.
  await page.goto(`https://${dev.nodes[0].api}/console/`);
  await page.addScriptTag({ path: createRequire(import.meta.url).resolve("mqtt/dist/mqtt.min") });
  await context.addCookies(["a", "b", "c"].map((name) => ({ name, value: "x".repeat(3000), url: "https://localhost/" })));

  const received = await page.evaluate(
    async ({ url, username, password }) => {
      const client = await globalThis.mqtt.connectAsync(url, { username, password, reconnectPeriod: 0 }, false);
      const message = new Promise((resolve) => client.once("message", (_, payload) => resolve(String(payload))));
      await client.subscribeAsync("dashboard/door");
      await client.publishAsync("dashboard/door", "open");
      return message;
    },
    { url: `wss://localhost:${port}/ws`, username: "dashboard", password: PASSWORD },
  );
  assert.equal(received, "open");
});
