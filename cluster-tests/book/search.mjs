// Usage: search.mjs URL QUERY...
// Types each query into the book's search in Chromium, and opens the first result. Prints the results as JSON.
import { launch } from "../console/browser.js";

const [url, ...queries] = process.argv.slice(2);
const browser = await launch();
const found = {};
try {
  for (const query of queries) {
    const page = await browser.newPage();
    page.setDefaultTimeout(120_000);
    await page.goto(url);
    await page.locator("#mdbook-search-toggle").click();
    await page.locator("#mdbook-searchbar").pressSequentially(query);
    await page.locator("#mdbook-searchresults-header", { hasText: `'${query}'` }).waitFor();
    const results = page.locator("#mdbook-searchresults a");
    const links = await results.evaluateAll((anchors) => anchors.map((anchor) => anchor.href));
    found[query] = { links, opened: "" };
    if (links.length > 0) {
      await results.first().click();
      await page.waitForURL(links[0]);
      found[query].opened = await page.locator("main").innerText();
    }
    await page.close();
  }
} finally {
  await browser.close();
}
console.log(JSON.stringify(found));
