// The browser that shows the page. CHROMIUM names it if it is not /usr/bin/chromium.
import assert from 'node:assert/strict';
import puppeteer from 'puppeteer-core';

export const patience = 180_000; // beyond it, something is broken and not slow

export const openBrowser = () => puppeteer.launch({
  executablePath: process.env.CHROMIUM || '/usr/bin/chromium', args: ['--no-sandbox', '--disable-gpu', '--disable-dev-shm-usage'],
  timeout: patience, protocolTimeout: 2 * patience,
});

// openTab shows the dashboard of a member. Its close fails if a script of the page has failed.
export async function openTab(browser, member) {
  const page = await browser.newPage(), errors = [];
  page.setDefaultTimeout(patience);
  page.on('pageerror', e => errors.push(e.message));
  await page.setViewport({width: 1280, height: 900});
  await page.goto(`http://${member.listen}/`);
  const until = (what, ...args) => page.waitForFunction(what, {polling: 100}, ...args);
  const text = selector => page.evaluate(selector => document.querySelector(selector)?.textContent, selector);
  const matches = (selector, source) => new RegExp(source).test(document.querySelector(selector)?.textContent);
  return {
    page, until, text,
    says: (selector, pattern) => until(matches, selector, pattern.source)
      .catch(async () => assert.fail(`${selector} says ${await text(selector)}, want ${pattern}`)),
    async shoot(path) {
      for (const width of [390, 1280]) {
        await page.setViewport({width, height: 900});
        await page.screenshot({path: `${path}-${width}.png`, fullPage: true});
      }
    },
    async close() {
      await page.close();
      assert.deepEqual(errors, []);
    },
  };
}
