// Answers that would mislead without a further detail.

import assert from 'node:assert/strict';

import { button, link, shows } from './browser.mjs';

const overflows = (locator) => locator.evaluateAll((all) => all.some((one) => one.scrollWidth > one.clientWidth + 1));

async function denial(t, page) {
  const nextWeek = new Date(Date.now() + 7 * 86_400_000).toISOString();
  await t.cli('grant', 'user:nina', 'db-reader', 'database:ledger', '--from', nextWeek);
  await t.cli('grant', 'group:security#member', 'db-reader', 'database:ledger');
  await t.cli('grant', 'group:leads#member', 'viewer', 'database:ledger');
  await page.goto(t.url('/ui/explain?subject=user:nina&permission=query&resource=database:ledger'));
  const grants = await page.getByRole('group', { name: 'Grants that could apply' }).innerText();
  assert.match(grants, /user:nina.*Scheduled.*group:security#member/s);
  assert.doesNotMatch(grants, /group:leads/);
  await t.inspect(page, 'detail-denial');
  await page.goto(t.url('/ui/explain?subject=user:dana&permission=query&resource=database:ledger'));
  await shows(page, 'Allowed');
  assert.equal(await page.getByText('Grants that could apply').count(), 0);
}

async function administrator(t, page) {
  await t.cli('--tenant', 'system', 'grant', 'user:tom', 'admin', 'tenant:default');
  await page.goto(t.url('/ui/access?q=user:tom'));
  await shows(page, 'Its rights over tenants: admin on tenant:default');
  await t.inspect(page, 'detail-administrator');
  await link(page, 'See its page in the tenant system').click();
  await shows(page, 'Grants that it holds');
}

async function renewal(t, admin) {
  await t.cli('role', 'create', 'clerk', '--permission', 'folder#view');
  await t.cli('entitlement', 'create', 'ledger', '--who', 'user:erin', '--role', 'clerk', '--scope', 'folder:ledger', '--max', '4h',
    '--max-total', '16h', '--approve', '1 of user:bob', '--strict');
  const [erin, bob] = [await t.signIn('erin'), await t.signIn('bob')];
  const send = async (duration) => {
    await erin.goto(t.url('/ui/request?entitlement=ledger'));
    await erin.getByLabel('Reason').fill('Closing');
    await erin.getByLabel('Duration').fill(duration);
    await button(erin, 'Request access').click();
  };
  await send('0');
  await shows(erin, 'Duration: it must be longer than zero');
  await send('1h');
  await shows(erin, 'Your request was sent');
  await t.cli('entitlement', 'edit', 'ledger', '--max', '5h');
  await erin.goto(t.url('/ui/'));
  await shows(erin, /clerk on folder:ledger was cancelled at .*its entitlement was changed/);
  await t.inspect(erin, 'detail-cancelled');

  await send('1h');
  await shows(erin, 'Your request was sent');
  await bob.goto(erin.url());
  await button(bob, 'Approve').click();
  await shows(bob, /holds it until(?!.*as before)/);
  await erin.reload();
  await button(erin, 'Renew').click();
  await erin.getByLabel('Duration from now').fill('3h');
  await erin.locator('dialog[open]').getByLabel('Reason').fill('Still closing');
  await button(erin.locator('dialog[open]'), 'Renew').click();
  await shows(erin, 'needs another approval');
  await bob.goto(erin.url());
  await shows(bob, 'Ends unless renewed');
  await t.inspect(bob, 'detail-renewal');
  await bob.getByLabel('Shorten to').fill('10m');
  await button(bob, 'Approve').click();
  await shows(bob, 'as before, because a renewal counts from now');

  await send('9h');
  await erin.getByRole('alert').waitFor();
  await admin.goto(t.url('/ui/audit'));
  await admin.locator('tr', { hasText: 'Refused' }).first().getByRole('link').click();
  await shows(admin, 'Refusal');
  assert.doesNotMatch(await admin.locator('.facts').innerText(), /\{"Elevation"/);
  await t.inspect(admin, 'detail-refusal');
}

async function audit(t, page) {
  await page.goto(t.url('/ui/audit'));
  const row = page.locator('#records tbody tr').first();
  const [record, time] = [await row.getByRole('link').innerText(), await row.locator('time').getAttribute('datetime')];
  await page.goto(t.url(`/ui/audit?until=${time.replace(/\.\d+/, '')}`));
  await link(page, record).waitFor();
  await t.inspect(page, 'detail-audit');

  await page.goto(t.url('/ui/audit/export'));
  await page.getByLabel('First record').fill('99999');
  await button(page, 'Download').click();
  await shows(page, 'give a lower number');
  assert.equal(await page.getByLabel('First record').inputValue(), '99999');
}

async function layout(t) {
  const dana = await t.signIn('dana', t.url('/ui/cluster'), { timezoneId: 'America/Los_Angeles' });
  await shows(dana, 'Certificate ends');
  assert.equal(await overflows(dana.locator('.pairs dd')), false);
  await t.inspect(dana, 'detail-cluster');
  await dana.goto(t.url('/ui/explain/who?permission=view&resource=folder:ledger'));
  await shows(dana, 'user:erin');
  assert.equal(await overflows(dana.locator('.timeline pre, [name=resource]')), false);
  await t.inspect(dana, 'detail-who');
}

async function graph(t, page) {
  const folder = 'folder:reports-of-the-finance-department-for-the-third-quarter';
  await t.cli('relationship', 'create', `document:forecast-2090#parent@${folder}`);
  await page.goto(t.url('/ui/explain?subject=user:nina-the-new-hire&permission=view&resource=document:forecast-2090'));
  for (const width of [390, 1024, 1280]) {
    await page.setViewportSize({ width, height: 800 });
    // A range has one rectangle for each line.
    const broken = await page.locator('.graph').evaluate((graph) => {
      const texts = document.createTreeWalker(graph, NodeFilter.SHOW_TEXT);
      const found = [];
      while (texts.nextNode()) {
        for (const { 0: word, index } of texts.currentNode.data.matchAll(/\S+/g)) {
          const range = new Range();
          range.setStart(texts.currentNode, index);
          range.setEnd(texts.currentNode, index + word.length);
          if (range.getClientRects().length > 1) found.push(word);
        }
      }
      return found;
    });
    assert.deepEqual(broken, [], `at ${width} pixels`);
    assert.equal(await overflows(page.locator('.vertex')), false);
  }
  await t.inspect(page, 'detail-graph');
}

export default async function (t) {
  const page = await t.signInWithKey(t.adminKey);
  await t.step('a denial shows the grants that could apply', () => denial(t, page));
  await t.step("an administrator's page names its rights over tenants", () => administrator(t, page));
  await t.step('a cancelled request, a renewal without effect and a refusal are explained', () => renewal(t, page));
  await t.step('the audit log includes the second of Until, and the export keeps its form', () => audit(t, page));
  await t.step('the graph breaks no name', () => graph(t, page));
  await t.step('times and paths fit their boxes', () => layout(t));
}
