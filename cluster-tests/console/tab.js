// A browser tab with the console. It fails its test on any error in the page and on any request to another origin.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, before } from "node:test";

import { launch } from "./browser.js";

/** Becomes an element that `audit` finds, wherever it is parsed as HTML. It is valid in a topic. */
export const MARKUP = `<img data-injected src=x onerror="alert('&amp;')">\`x\``;

const AXE = readFileSync(new URL("node_modules/axe-core/axe.min.js", import.meta.url), "utf8");
const DESKTOP = { width: 1280, height: 900 };
const PHONE = { width: 390, height: 844 };
const TIMEOUT_MS = 20_000;
export const IS_LONG = process.env.MAINSTAY_LONG === "1";

// The tests share one page, because loading the console and axe-core takes longer than most of them.
let page;
let audits = 0;
const auditedDialogs = new Set();
before(async () => {
  // The certificate is from the CA of `mainstay dev`.
  const context = await (await launch()).newContext({ viewport: DESKTOP, reducedMotion: "reduce", ignoreHTTPSErrors: true });
  context.setDefaultTimeout(TIMEOUT_MS);
  page = await context.newPage();
});
after(() => page.context().browser().close());

/** Follows the link. The tab may also request the origins of `others`, and signs out when the test ends. */
export async function openTab(t, link, others = []) {
  const tab = new Tab([link, ...others].map((url) => new URL(url).origin));
  t.after(async () => {
    await page.evaluate(async () => {
      (await import("./app/session.js")).signOut();
      // So that the same request of the sign-in page does not count for the next test.
      await (await import("./app/sso.js")).isSsoOffered();
    });
    for (const event of ["pageerror", "request", "console"]) page.removeAllListeners(event);
    assert.deepEqual(tab.problems, []);
  });
  await page.goto(link);
  if (link.includes("#token=")) await page.getByRole("navigation", { name: "Main" }).waitFor();
  await tab.settled();
  return tab;
}

const isWithin = (url, resource) => url.startsWith(resource) && /^($|[/?:])/.test(url.slice(resource.length));

class Tab {
  page = page;
  main = page.getByRole("main");
  dialog = page.getByRole("dialog");
  problems = [];
  #expectedStatuses = new Set();
  #deleted = [];

  constructor(origins) {
    page.on("pageerror", (error) => this.problems.push(error.stack));
    page.on("request", (request) => origins.includes(new URL(request.url()).origin) || this.problems.push(`requested ${request.url()}`));
    page.on("request", (request) => request.method() === "DELETE" && this.#deleted.push(request.url().split("?")[0]));
    // Chromium reports violations of the content security policy here too.
    page.on("console", (message) => {
      const [, status] = /^Failed to load resource: .* status of (\d+)/.exec(message.text()) ?? [];
      if (!["error", "warning"].includes(message.type()) || this.#expectedStatuses.has(Number(status))) return;
      // The sign-in page asks whether there is single sign-on, also after a test has stopped its server.
      if (/status of 40[14]|net::ERR_/.test(message.text()) && message.location().url.endsWith("/mainstay/v1/oidc")) return;
      // The periodic refresh of a page can coincide with the deletion of what it shows.
      if (status === "404" && this.#deleted.some((url) => isWithin(message.location().url, url))) return;
      this.problems.push(`${message.text()} (${message.location().url})`);
    });
  }

  /** From now on, a response with this HTTP status is not a problem. */
  expectStatus(status) {
    this.#expectedStatuses.add(status);
  }

  async go(hash) {
    await page.evaluate(async (hash) => {
      const changed = new Promise((resolve) => addEventListener("hashchange", resolve, { once: true }));
      if (location.hash === hash) dispatchEvent(new HashChangeEvent("hashchange"));
      else location.hash = hash;
      await changed;
    }, hash);
    await this.settled();
  }

  async settled() {
    await page.waitForFunction(() => document.querySelector("h1") && !document.querySelector(".loading"));
  }

  async selectTab(name) {
    await page.getByRole("tab", { name, exact: true }).click();
    await this.settled();
  }

  click(name, scope = this.main) {
    return scope.getByRole("button", { name, exact: true }).first().click();
  }

  /** Waits until the text is visible. */
  async see(text, scope = this.main, timeout = TIMEOUT_MS) {
    try {
      await scope.getByText(text).filter({ visible: true }).first().waitFor({ timeout });
    } catch (cause) {
      throw new Error(`the page does not show ${text}, but:\n${await this.page.locator("body").innerText()}`, { cause });
    }
  }

  seeHeading(name) {
    return page.getByRole("heading", { level: 1, name, exact: true }).waitFor();
  }

  row(text) {
    return this.main.getByRole("row").filter({ hasText: text });
  }

  /** Waits until the table's column starts with these texts. Only the first line of a cell counts. */
  async seeColumn(title, texts) {
    const matches = ([title, texts]) => {
      const cells = document.querySelectorAll(`main td[data-label="${title}"]`);
      return texts.every((text, index) => cells[index]?.innerText.split("\n")[0] === text);
    };
    await page.waitForFunction(matches, [title, texts]).catch(async () => {
      assert.fail(`expected ${texts} in ${title}, found ${await this.main.locator(`td[data-label="${title}"]`).allInnerTexts()}`);
    });
  }

  async onPhone(check) {
    await page.setViewportSize(PHONE);
    await check().finally(() => page.setViewportSize(DESKTOP));
  }

  /** Fills the open dialog by the labels of its fields, and presses its button. */
  async fill(fields, action) {
    const dialog = await this.dialog.elementHandle();
    for (const summary of await this.dialog.locator("details:not([open]) > summary").elementHandles()) await summary.click();
    for (const [label, value] of Object.entries(fields)) {
      const field = this.dialog.getByLabel(label, { exact: true });
      if (typeof value === "boolean") await field.setChecked(value);
      else if (await field.evaluate((element) => element.tagName === "SELECT")) await field.selectOption({ label: value });
      else await field.fill(value);
    }
    // Dialogs that differ only in the name of their resource are audited once.
    const [title, ...controls] = await this.dialog.locator("h2, dt, label, button").allTextContents();
    const shape = [title.split(" ")[0], ...controls].join().replace(/Type \S+/, "");
    await (auditedDialogs.has(shape) ? assertNoMarkup() : this.audit());
    auditedDialogs.add(shape);
    await this.click(action, this.dialog);
    return dialog;
  }

  /** Opens a dialog with a button of the page, submits it, and waits until it has closed. */
  async submit(opener, fields, action = opener) {
    await this.click(opener);
    const dialog = await this.fill(fields, action);
    await dialog.waitForElementState("hidden");
  }

  /** Reads the dialog that shows a new password, and closes it. */
  async takeLogin() {
    const value = (name) => this.dialog.locator(`dt:text-is("${name}") + dd code`).textContent();
    const login = { username: await value("Username"), password: await value("Password") };
    await this.fill({}, "Done");
    return login;
  }

  /** Checks the page or dialog as it is now: with axe-core, for injected markup, and at the width of a phone. */
  async audit() {
    await this.settled();
    await assertNoMarkup();
    // The content security policy blocks a script element.
    if (await page.evaluate(() => !window.axe)) await page.evaluate(AXE);
    // The short form runs axe-core once, in each theme in turn.
    const isDarkOnly = !IS_LONG && audits++ % 2 === 1;
    const violations = isDarkOnly ? [] : await page.evaluate(runAxe, {});
    await page.emulateMedia({ colorScheme: "dark" });
    await page.setViewportSize(PHONE);
    if (IS_LONG || isDarkOnly) violations.push(...(await page.evaluate(runAxe, IS_LONG ? { runOnly: THEME_AND_WIDTH_RULES } : {})));
    violations.push(...(await page.evaluate(overflows)));
    await page.emulateMedia({ colorScheme: "light" });
    await page.setViewportSize(DESKTOP);
    assert.deepEqual(violations, [], `in ${page.url()}:\n${violations.join("\n")}`);
  }
}

async function assertNoMarkup() {
  assert.equal(await page.locator("[data-injected]").count(), 0, `text became markup in ${page.url()}`);
}

/** The rules whose result can differ in the second run, which is dark and narrow. */
const THEME_AND_WIDTH_RULES = ["color-contrast", "link-in-text-block", "scrollable-region-focusable", "button-name", "link-name"];

async function runAxe(options) {
  const { violations } = await window.axe.run(document, { ...options, resultTypes: ["violations"], preload: false });
  return violations.flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html}: ${node.failureSummary}`));
}

function overflows() {
  const boxes = [document.documentElement, ...document.querySelectorAll("main, dialog, .card, .table")];
  return boxes.filter((box) => box.scrollWidth > box.clientWidth).map((box) => `${box.tagName}.${box.className} is wider than a phone`);
}
