// The whole jobs of an auditor, a reviewer, a responder and a developer, and what everybody gets.

import assert from 'node:assert/strict';

import { button, download, follow, link, shows } from './browser.mjs';

const message = (page, text) => page.locator('#message', { hasText: text }).waitFor();
const card = (page, name) => page.locator('section.card', { has: page.getByRole('heading', { name, exact: true }) });

/** Asks for a role as `name`, and returns the request's page. */
async function request(t, name, duration) {
  const page = await t.signIn(name, t.url('/ui/request?entitlement=finance-documents'));
  await page.getByLabel('Reason').fill('Closing the quarter');
  await page.getByLabel('Duration').fill(duration);
  await button(page, 'Request access').click();
  await message(page, 'Your request was sent');
  return page;
}

async function everybody(t) {
  await t.cli('relationship', 'create', 'group:oncall#member@user:ivan');
  const bob = await t.signIn('bob', t.url('/ui/access'));
  const waiting = async () => parseInt(await bob.locator('#waiting').textContent()) || 0;
  const before = await waiting();
  const ivan = await request(t, 'ivan', '10m');
  // The page is not reloaded.
  await t.eventually(async () => assert.equal(await waiting(), before + 1));
  await t.inspect(bob, 'job-everybody-count');

  await bob.goto(ivan.url());
  await t.cli('role', 'edit', 'viewer', '--add-permission', 'database#query');
  await shows(bob, "The role's permissions have changed");
  await button(bob, 'Approve').click();
  await shows(bob, 'nothing was approved');
  await t.inspect(bob, 'job-approval-outdated');
  await t.cli('role', 'edit', 'viewer', '--remove-permission', 'database#query');
  await bob.reload();
  await bob.getByLabel('Shorten to').fill('2h');
  await button(bob, 'Approve').click();
  await shows(bob, /Shorten to: 2h is longer/);
  await bob.getByLabel('Shorten to').fill('');
  await button(bob, 'Approve').click();
  await message(bob, 'holds it until');

  await ivan.locator('#ending').getByText(/viewer on folder:finance ends in \dm/).waitFor();
  await t.inspect(ivan, 'job-everybody-ending');
  await button(ivan, 'Renew').click();
  await ivan.getByLabel('Duration from now').fill('2m');
  await button(ivan.locator('dialog[open]'), 'Renew').click();
  await message(ivan, 'still ends at');
}

async function auditor(t) {
  const dana = await t.signIn('dana', t.url('/ui/explain/who'), { timezoneId: 'Asia/Tokyo' });
  await dana.getByLabel('Permission').fill('view');
  await dana.getByLabel('Resource').fill('document:budget');
  await dana.getByLabel('From (Asia/Tokyo)').fill('last Tuesday');
  await follow(dana, button(dana, 'Show'));
  const ivan = dana.locator('.timeline > details', { hasText: 'user:ivan' });
  await ivan.getByText('Evaluation steps').first().click();
  assert.match(await ivan.innerText(), /(GMT\+9|JST).*approved by user:bob.*folder:finance is the parent of document:budget/s);
  await t.inspect(dana, 'job-auditor');
  assert.match((await download(dana, link(dana, 'Download CSV'))).text, /^user:ivan,view,document:budget,.*,user:bob,/m);
  await ivan.getByRole('link', { name: /^Request / }).first().click();
  await shows(dana, 'Closing the quarter');

  await dana.goto(t.url('/ui/audit/export'));
  const file = await download(dana, button(dana, 'Download'));
  assert.match(await t.cli('audit', 'verify', file.path, '--key', (await t.cli('audit', 'keys')).trim()), /^intact/);
}

async function reviewer(t) {
  await t.cli('role', 'create', 'archivist', '--permission', 'folder#view');
  const grants = Array.from({ length: 200 }, (_, nth) => [`user:u${nth}`, 'archivist', `folder:${nth < 30 ? 'old' : 'new'}`]);
  grants.push(['group:engineering#member', 'archivist', 'folder:new']);
  while (grants.length) await Promise.all(grants.splice(0, 4).map((grant) => t.cli('grant', ...grant)));
  await t.cli('access-review', 'create', 'archive', '--role', 'archivist', '--reviewer', 'group:leads#member', '--due', '7d', '--reason', 'Yearly');
  const bob = await t.signIn('bob', t.url('/ui/approvals/review?id=archive'));
  await shows(bob, 'Your own access');
  await bob.getByLabel('Scope contains').fill(':old');
  await bob.getByLabel('Sort by').selectOption('newest');
  await button(bob, 'Filter').click();
  await button(bob, 'Revoke all 30 that match').waitFor();
  await t.inspect(bob, 'job-reviewer');
  await button(bob, 'Revoke all 30 that match').click();
  await button(bob, 'Revoke 30 grants').waitFor();
  assert.equal(await t.check(0, 'user:u0', 'view', 'folder:old'), 'ALLOW');
  await t.inspect(bob, 'job-reviewer-confirm');
  await button(bob, 'Revoke 30 grants').click();
  await message(bob, 'Revoked 30 grants');
  assert.equal(await t.check(0, 'user:u0', 'view', 'folder:old'), 'DENY');

  await bob.goto(t.url('/ui/approvals/review?id=archive'));
  await bob.getByLabel('Select all on this page').check();
  await button(bob, 'Keep selected').click();
  await message(bob, /Kept \d+ grants/);
  await bob.getByRole('button', { name: /^Keep all \d+ that match$/ }).click();
  await shows(bob, '170 of 201');
  assert.equal((await download(bob, link(bob, 'Download CSV'))).text.trim().split('\n').length, 202);
}

async function responder(t) {
  const key = await t.createKey('user:ivan');
  await request(t, 'ivan', '1h');
  const page = await t.signInWithKey(t.adminKey);
  await page.goto(t.url('/ui/access'));
  await page.getByLabel('Subject or resource').fill('iva');
  await button(page, 'Search').click();
  await link(page, 'user:ivan').waitFor();
  await t.inspect(page, 'job-responder-search');
  await follow(page, link(page, 'user:ivan'));
  assert.match(await card(page, 'All access').innerText(), /database:sandbox.*through group:engineering#member/s);
  assert.match(await card(page, 'Open requests').innerText(), /folder:finance.*Pending/s);
  assert.ok((await card(page, 'API keys').innerText()).includes(key.split('_')[1]));
  await card(page, 'API keys').getByText('Not limited').waitFor();
  const allowed = await card(page, 'All access').getByText('Allowed', { exact: true }).count();
  await link(page, 'Lock').click();
  await button(page, 'Lock').click();
  await shows(page, 'user:ivan is locked');
  assert.equal(await card(page, 'All access').getByText('Held back', { exact: true }).count(), allowed);
  await t.inspect(page, 'job-responder');
}

async function developer(t) {
  const page = await t.signInWithKey(t.adminKey);
  await page.goto(t.url('/ui/explain?subject=user:zoe&permission=query&resource=database:orders'));
  assert.match(await card(page, 'What is missing').innerText(), /db-reader.*environment:production/s);
  await t.inspect(page, 'job-developer-denial');

  await page.goto(t.url('/ui/schema'));
  const editor = page.getByRole('textbox', { name: 'Schema' });
  const draft = (await editor.inputValue()).replace('view = edit + parent->view', 'view = edit');
  await editor.click();
  await editor.fill(draft);
  for (const [label, value] of [['Subject', 'user:dana'], ['Permission', 'view'], ['Resource', 'document:runbook']]) {
    await page.getByLabel(label, { exact: true }).fill(value);
  }
  await button(page, 'Check with the draft').click();
  await card(page, 'Check with the draft').filter({ hasText: /Allowed.*Denied/s }).waitFor();
  assert.equal(await t.check(0, 'user:dana', 'view', 'document:runbook'), 'ALLOW');
  await t.inspect(page, 'job-developer-draft');

  const warning = page.waitForEvent('dialog').then((dialog) => dialog.dismiss().then(() => dialog.type()));
  await link(page, 'Explain').first().click({ noWaitAfter: true });
  assert.equal(await warning, 'beforeunload');
  assert.equal(await editor.inputValue(), draft);
}

async function behindProxy(t) {
  const page = await t.signIn('carol', `${t.proxy}/ui/`);
  const strays = [];
  page.on('request', (sent) => sent.url().startsWith(`${t.proxy}/`) || strays.push(sent.url()));
  await page.getByRole('link', { name: 'Request production-read' }).click();
  await page.getByLabel('Reason').fill('Through the proxy');
  await button(page, 'Request access').click();
  await message(page, 'You now hold db-reader');
  await t.inspect(page, 'job-proxy');
  await link(page, 'Access').click();
  await page.getByLabel('Subject or resource').fill('carol');
  await button(page, 'Search').click();
  await link(page, 'user:carol').waitFor();
  await button(page, 'Sign out').click();
  await page.waitForURL(`${t.proxy}/ui/sign-in`);
  assert.deepEqual(strays, []);
}

export default async function (t) {
  await t.step('everybody sees waiting approvals and ending access, and approves only what was shown', () => everybody(t));
  await t.step('an auditor learns who could read a document and who approved, and exports', () => auditor(t));
  await t.step('a reviewer decides 201 grants in a few clicks', () => reviewer(t));
  await t.step('a responder finds a person, locks them, and sees what is held back', () => responder(t));
  await t.step('a developer understands a denial, tries a draft, and does not lose it', () => developer(t));
  await t.step('the console works under a path prefix', () => behindProxy(t));
}
