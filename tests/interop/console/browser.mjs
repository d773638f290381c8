// Starts Chromium, and inspects pages.
//
// CONSOLE_MODULES names the folder that holds `node_modules`, CHROMIUM the browser if it is not on PATH, and SCREENSHOTS a folder
// for pictures. CONSOLE_ASSETS serves the stylesheet and the script from that folder, to try changes without a build.

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { createRequire } from 'node:module';
import path from 'node:path';

const { CHROMIUM, CONSOLE_ASSETS, CONSOLE_MODULES = '.', PATH, SCREENSHOTS } = process.env;
export const require = createRequire(path.resolve(CONSOLE_MODULES, 'package.json'));

const VIEWPORTS = { phone: { width: 390, height: 844 }, desktop: { width: 1280, height: 800 } };
const ASSETS = { 'console.css': ['console.css', 'components.css', 'pages.css'], 'console.js': ['console.js', 'pages.js'] };

/** Script errors, dialogs and violations of the content security policy, from all pages. */
export const complaints = [];

/** Returns a browser that can reach only this machine. */
export function launch() {
  const executablePath = CHROMIUM ?? PATH.split(':').map((folder) => path.join(folder, 'chromium')).find(fs.existsSync);
  assert.ok(executablePath, 'install the package `chromium`, or name the browser in CHROMIUM');
  const quiet = ['background-networking', 'component-update', 'sync', 'quic', 'gpu'].map((name) => `--disable-${name}`);
  const loopback = ['--no-proxy-server', '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost'];
  return require('playwright-core').chromium.launch({ executablePath, args: [...quiet, ...loopback] });
}

/** Returns a page with its own cookies. */
export async function newPage(browser, options) {
  // The test cluster has its own certificate authority.
  const context = await browser.newContext({ ignoreHTTPSErrors: true, viewport: VIEWPORTS.desktop, locale: 'en-GB', ...options });
  context.setDefaultTimeout(60_000);
  for (const [name, parts] of Object.entries(CONSOLE_ASSETS ? ASSETS : {})) {
    const body = parts.map((part) => fs.readFileSync(path.join(CONSOLE_ASSETS, part), 'utf8')).join('');
    const contentType = name.endsWith('css') ? 'text/css; charset=utf-8' : 'text/javascript; charset=utf-8';
    await context.route(`**/ui/assets/${name}*`, (route) => route.fulfill({ body, contentType }));
  }
  const page = await context.newPage();
  // A button appears before the script that makes it work has run, so every action first waits for its page to load.
  await page.addLocatorHandler(page.locator('body'), () => page.waitForLoadState(), { noWaitAfter: true });
  page.on('pageerror', (error) => complaints.push(`${page.url()}: ${error}`));
  // A test that expects a dialog adds its own listener.
  page.on('dialog', (dialog) => page.listenerCount('dialog') === 1 && complaints.push(`${page.url()}: a dialog opened`) && dialog.dismiss());
  page.on('console', (line) => /Content Security Policy/.test(line.text()) && complaints.push(`${page.url()}: ${line.text()}`));
  return page;
}

/** Checks a page at two widths and in both colour schemes: no serious accessibility finding, and no sideways scrolling. */
export async function inspect(page, name) {
  await page.waitForLoadState();
  await page.evaluate(require('axe-core').source);
  for (const [width, viewport] of Object.entries(VIEWPORTS)) {
    await page.setViewportSize(viewport);
    for (const colorScheme of ['dark', 'light']) {
      await page.emulateMedia({ colorScheme });
      const view = `${name}-${width}-${colorScheme}`;
      if (SCREENSHOTS) await page.screenshot({ path: path.join(SCREENSHOTS, `${view}.png`), fullPage: true, caret: 'initial' });
      const violations = await page.evaluate(async () => (await axe.run({ preload: false, resultTypes: ['violations'] })).violations);
      const serious = violations.filter(({ impact }) => ['serious', 'critical'].includes(impact));
      assert.deepEqual(serious.map(({ id, nodes }) => `${id}: ${nodes[0].html} ${nodes[0].failureSummary}`), [], view);
      assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${view} scrolls sideways`);
    }
  }
}

/** Clicks a control that starts a download, and returns the file. */
export async function download(page, control) {
  const [file] = await Promise.all([page.waitForEvent('download'), control.click()]);
  return { path: await file.path(), text: (await (await file.createReadStream()).toArray()).join('') };
}

/** Clicks a link or submits a GET form, and waits until the new page can be read. */
export async function follow(page, control) {
  await Promise.all([page.waitForEvent('load'), control.click()]);
}

export const button = (scope, name) => scope.getByRole('button', { name, exact: true });
export const link = (scope, name) => scope.getByRole('link', { name, exact: true });
export const shows = (page, text, timeout = 60000) => page.locator('main').getByText(text).first().waitFor({ timeout });
