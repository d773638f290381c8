// The console in Chromium, against three secured nodes and a real `oidc-provider`.
//
// Usage: CONSOLE_MODULES=FOLDER_WITH_NODE_MODULES node suite.mjs PORTCULLIS [PART…]

import assert from 'node:assert/strict';

import { eventually, step, suite } from '../oidc/portcullis.mjs';
import { complaints, inspect, launch, newPage } from './browser.mjs';
import { startCluster, startProvider } from './cluster.mjs';

const [binary, ...chosen] = process.argv.slice(2);
const PARTS = ['requests', 'pages', 'jobs', 'details', 'sessions'];

await suite(async () => {
  const provider = await startProvider();
  const cluster = await startCluster(binary, provider);
  const browser = await launch();
  const t = { ...cluster, provider, eventually, inspect, step, newPage: (options) => newPage(browser, options) };
  t.createKey = async (subject) => (await t.cli('key', 'create', subject)).match(/pcl_\S+/)[0];
  t.signInWithKey = async (key, node = 0) => {
    const page = await t.newPage();
    await page.goto(t.url('/ui/', node));
    await page.getByLabel('API key').fill(key);
    await page.keyboard.press('Enter');
    await page.locator('#user').waitFor();
    return page;
  };
  t.signIn = async (name, url = t.url('/ui/'), options = {}) => {
    const page = await t.newPage(options);
    await page.goto(url);
    await page.getByRole('link', { name: 'Continue with Example ID' }).click();
    await page.getByLabel('Name').fill(name);
    await page.getByRole('button', { name: 'Log in' }).click();
    await page.waitForURL(url);
    assert.equal(await page.locator('#user').innerText(), `user:${name}`);
    return page;
  };
  await t.cli('--tenant', 'system', 'grant', 'user:reader', 'reader', 'tenant:default');
  t.readerKey = await t.createKey('user:reader');
  try {
    for (const part of chosen.length ? chosen : PARTS) {
      await (await import(`./${part}.mjs`)).default(t);
      for (const context of browser.contexts()) await context.close();
    }
    await step('no script failed, and nothing violated the content security policy', () => assert.deepEqual(complaints, []));
  } catch (error) {
    for (const page of browser.contexts().flatMap((context) => context.pages())) {
      console.error(`--- ${page.url()}\n${await page.locator('body').innerText({ timeout: 2000 }).catch(() => '')}`.slice(0, 1500));
    }
    throw error;
  } finally {
    await browser.close();
  }
});
