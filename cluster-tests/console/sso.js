// What the tests of single sign-on share: the nodes' settings, and a TCP balancer at the redirect URL.
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { request } from "node:https";
import { connect, createServer } from "node:net";
import { after, before } from "node:test";

import { dev } from "./cluster.js";
import { openTab } from "./tab.js";

export const { MAINSTAY_OIDC_ISSUER: ISSUER, MAINSTAY_OIDC_REDIRECT_URL: CONSOLE } = process.env;
assert(ISSUER && CONSOLE, "start these tests with cluster-tests/console/run.py or keycloak.py");

const sockets = new Set();
let target = 0;
const balancer = createServer({ noDelay: true }, (client) => {
  const node = connect({ host: "127.0.0.1", port: Number(dev.nodes[target].api.split(":")[1]), noDelay: true });
  for (const [from, to] of [
    [client, node],
    [node, client],
  ]) {
    sockets.add(from);
    from.on("error", () => to.destroy()).on("close", () => sockets.delete(from));
    from.pipe(to);
  }
});
before(() => once(balancer.listen(new URL(CONSOLE).port, "127.0.0.1"), "listening"));
after(() => balancer.close());

/** Closes the open connections, so that no further request reaches another node. */
function useNode(index) {
  if (index !== target) for (const socket of sockets) socket.destroy();
  target = index;
}

/** The sign-in page on the first node, in a browser that has no session at the provider. */
export async function openSignIn(t, link = CONSOLE) {
  useNode(0);
  const tab = await openTab(t, link, [CONSOLE, ISSUER]);
  // So that the next test loads the console anew, and no request is under way when the balancer changes the node.
  t.after(() => tab.page.goto("about:blank"));
  await tab.page.context().clearCookies();
  return tab;
}

/** Goes to the provider's form. The browser will return to the second node. */
export async function beginSignIn(page) {
  await page.getByRole("button", { name: "Sign in with SSO" }).click();
  await page.waitForURL((url) => url.href.startsWith(ISSUER));
  useNode(1);
}

export const tokenOf = (page) => page.evaluate(() => sessionStorage.getItem("mainstay.token:/console/"));

/** The HTTP status that each node gives this token. */
export function statuses(token) {
  const options = { headers: { authorization: `Bearer ${token}` }, ca: readFileSync(dev.ca_file) };
  return Promise.all(
    dev.nodes.map(async (node) => {
      const [response] = await once(request(`https://${node.api}/mainstay/v1/caller`, options).end(), "response");
      return response.resume().statusCode;
    }),
  );
}

/** Checks that the token is valid on every node until the tab signs out, and on none afterwards. */
export async function assertSignOutRevokes(tab) {
  const token = await tokenOf(tab.page);
  assert.deepEqual(await statuses(token), [200, 200, 200]);
  await tab.click("Sign out", tab.page);
  await tab.seeHeading("Sign in to the console");
  assert.deepEqual(await statuses(token), [401, 401, 401]);
  assert.equal(await tab.page.evaluate(() => sessionStorage.length), 0);
}

/** Checks that the sign-in page gives the reason, and that nothing of the flow is left. */
export async function assertRefused(tab, reason) {
  await tab.see(reason, tab.page.getByRole("alert"));
  assert.equal(new URL(tab.page.url()).search, "");
  assert.equal(await tab.page.evaluate(() => sessionStorage.length), 0);
}
