// The Access, Explain, Schema, Audit and Cluster pages, used as an administrator would.
import assert from 'node:assert/strict';

import { button, download, link, shows } from './browser.mjs';

async function access(t, page) {
  await page.goto(t.url('/ui/access'));
  await t.inspect(page, 'access');
  await link(page, 'New grant').click();
  await page.getByLabel('Subject').fill('user:zoe');
  await page.locator('select[name=role]').selectOption('viewer');
  await page.getByLabel('Scope').fill('folder:finance');
  await page.getByLabel('Duration').fill('soon');
  await button(page, 'Create grant').click();
  await shows(page, 'is not a duration');
  await t.inspect(page, 'access-new-grant');
  await page.getByLabel('Duration').fill('2h');
  await button(page, 'Create grant').dblclick();
  await shows(page, 'Created grant');
  assert.equal((await t.cli('grants', 'list', '--subject', 'user:zoe', '-o', 'json')).trim().split('\n').length, 1);

  await link(page, 'Revoke').click();
  await t.inspect(page, 'access-revoke');
  await button(page, 'Revoke grant').dblclick();
  await shows(page, /Revoked 1 grant in [\d.]+ ms\. In force on every node/);
  await t.inspect(page, 'access-grant');

  await page.goto(t.url('/ui/access?q=user:zoe'));
  await link(page, 'Lock').click();
  await button(page, 'Lock').click();
  await shows(page, 'user:zoe is locked');
  await button(page, 'Unlock').click();
  await page.getByRole('dialog').getByRole('button', { name: 'Unlock' }).click();
  await shows(page, 'Removed the lock');

  await page.goto(t.url('/ui/access/role?id=db-reader'));
  await t.inspect(page, 'access-role');
  await page.getByLabel('Permissions').fill('database#query\ndatabase#explain');
  await button(page, 'Preview changes').click();
  await shows(page, 'Permissions added');
  await t.inspect(page, 'access-role-preview');
  await button(page, 'Update role').click();
  await shows(page, 'Updated the role');

  await page.goto(t.url('/ui/access/entitlement?id=production-read'));
  await t.inspect(page, 'access-entitlement');
  await page.getByLabel('Concurrent holders').fill('40');
  await button(page, 'Preview changes').click();
  await shows(page, 'Pending requests must be submitted again');
  assert.equal(await page.locator('tbody tr').count(), 1);
  await button(page, 'Update entitlement').click();
  await shows(page, 'Updated the entitlement');
}

async function schema(t, page) {
  await page.goto(t.url('/ui/schema'));
  const editor = page.getByRole('textbox', { name: 'Schema' });
  const stored = await editor.inputValue();
  await editor.fill(stored.replace('edit = owner', 'edit = ownr'));
  await page.locator('#marks mark', { hasText: 'ownr' }).waitFor();
  await shows(page, 'did you mean');
  await t.inspect(page, 'schema-error');

  await editor.fill(stored.replace('relation owner: user', 'relation owner: group#member'));
  await button(page, 'Review changes').click();
  await shows(page, 'document:roadmap');
  assert.equal(await button(page, 'Write schema').count(), 0);
  await t.inspect(page, 'schema-in-the-way');

  await editor.fill(stored.replace('permission edit = owner', 'permission edit = owner\n    permission share = owner'));
  await button(page, 'Review changes').click();
  await button(page, 'Write schema').waitFor();
  await t.inspect(page, 'schema-review');
  await page.getByLabel('I have read the warnings about access').check();
  await button(page, 'Write schema').click();
  await shows(page, 'Wrote the schema');
  assert.match(await t.cli('schema', 'read'), /permission share = owner/);
}

async function audit(t, page) {
  await page.goto(t.url('/ui/audit'));
  await t.inspect(page, 'audit');
  await page.locator('select[name=command]').selectOption('WriteRole');
  await button(page, 'Filter').click();
  await page.waitForURL(/command=WriteRole/);
  assert.match((await download(page, link(page, 'Download CSV'))).text, /^index,time,.*\n.*WriteRole,role db-reader/);
  await page.getByRole('link', { name: /^Record \d+$/ }).first().click();
  await page.locator('ins', { hasText: 'database#explain' }).waitFor();
  await t.inspect(page, 'audit-record');

  // This record is older than those that a page reads at first.
  await page.goto(t.url('/ui/audit?command=CreateRole&all=yes'));
  await link(page, 'Record 0').waitFor();

  await page.goto(t.url('/ui/audit/export'));
  await t.inspect(page, 'audit-export');
  await page.getByLabel('Contents').selectOption('yes');
  const file = await download(page, button(page, 'Download'));
  assert.match(await t.cli('audit', 'verify', file.path, '--key', (await t.cli('audit', 'keys')).trim()), /^intact/);
}

const VIEWS = [
  ['access-subject', '/ui/access?q=user:frank', 'user:frank is locked'],
  ['access-resource', '/ui/access?q=folder:engineering', 'Grants on it'],
  ['access-roles', '/ui/access/roles', 'db-admin'],
  ['access-entitlements', '/ui/access/entitlements', 'production-emergency'],
  ['access-locks', '/ui/access/locks', 'Laptop reported stolen'],
  ['access-lock', '/ui/access/lock?target=user:carol', 'Grants that it holds'],
  ['access-offboard', '/ui/access/offboard?subject=user:carol', 'Relationship is deleted'],
  ['access-deactivations', '/ui/access/deactivations', 'Deactivated'],
  ['explain', '/ui/explain?subject=user:carol&permission=edit&resource=document:runbook', 'group:leads#member'],
  ['explain-denied', '/ui/explain?subject=user:zoe&permission=view&resource=document:roadmap', 'What was tried'],
  ['explain-locked', '/ui/explain?subject=user:frank&permission=view&resource=document:runbook', 'Laptop reported stolen'],
  ['explain-who', '/ui/explain/who?permission=view&resource=document:budget', 'user:zoe'],
  ['audit-alerts', '/ui/audit/alerts', 'Alerts'],
  ['audit-refused', '/ui/audit/refused', 'never reach the audit log'],
  ['audit-reports', '/ui/audit/reports', 'Standing access'],
  ['audit-report', '/ui/audit/reports?report=resource&about=document:runbook', 'user:carol'],
];

async function cluster(t, page) {
  await page.goto(t.url('/ui/cluster'));
  await shows(page, '3 of 3');
  await shows(page, 'No backups are scheduled');
  await t.inspect(page, 'cluster');
  // The page is never reloaded, so each state arrives through a live update.
  await t.stop(2);
  await shows(page, 'Degraded');
  await page.locator('.topology .link.lost').waitFor({ state: 'attached' });
  await t.inspect(page, 'cluster-degraded');
  await t.stop(1);
  await shows(page, 'It cannot verify your session');
  await shows(page, 'Not ready');
  assert.equal(await page.locator('.topology').count(), 0);
  await t.inspect(page, 'cluster-no-majority');
  const other = await page.context().newPage();
  await other.goto(t.url('/ui/cluster'));
  for (const [token, text] of [['wrong', 'That is not'], [t.monitoringToken, 'Last log entry']]) {
    await other.getByLabel('Monitoring token').fill(token);
    await button(other, 'Show health').click();
    await shows(other, text);
  }
  await other.close();
  await Promise.all([t.start(1), t.start(2)]);
  await shows(page, '3 of 3');
}

async function relationships(t, page) {
  await page.goto(t.url('/ui/access?q=document:roadmap'));
  assert.equal(await link(page, 'Offboard').count(), 0);
  await link(page, 'Add a relationship').click();
  await page.getByLabel('Relation', { exact: true }).fill('ownr');
  await page.getByLabel('Subject').fill('user:yan');
  await button(page, 'Preview').click();
  await page.getByRole('alert').getByText('ownr').waitFor();
  await page.getByLabel('Relation', { exact: true }).fill('owner');
  await button(page, 'Preview').click();
  await shows(page, 'can give access');
  await t.inspect(page, 'access-new-relationship');
  await button(page, 'Add relationship').dblclick();
  await shows(page, 'Added document:roadmap#owner@user:yan');
  assert.equal(await t.check(0, 'user:yan', 'edit', 'document:roadmap'), 'ALLOW');

  await link(page, 'user:yan').click();
  await link(page, 'Offboard').waitFor();
  await link(page, 'Delete document:roadmap#owner@user:yan').click();
  await shows(page, 'can take access away');
  await t.inspect(page, 'access-delete-relationship');
  await button(page, 'Delete relationship').click();
  await shows(page, 'Deleted document:roadmap#owner@user:yan');
  assert.equal(await t.check(0, 'user:yan', 'edit', 'document:roadmap'), 'DENY');
}

async function reader(t) {
  const page = await t.signInWithKey(t.readerKey);
  for (const path of ['/ui/access', '/ui/access?q=user:frank', '/ui/access/role?id=viewer', '/ui/access/entitlement?id=production-read', '/ui/schema']) {
    assert.equal((await page.goto(t.url(path))).status(), 200);
    assert.equal(await page.locator('main :is(form[method=post], .primary, .destructive)').count(), 0, path);
  }
  await t.inspect(page, 'schema-reader');
  for (const path of ['revoke?subject=user:alice', 'lock?target=user:alice', 'grant/new', 'role', 'entitlement']) {
    await page.goto(t.url(`/ui/access/${path}`));
    await shows(page, 'This change needs the right');
    assert.equal(await page.locator('main form[method=post]').count(), 0, path);
  }
  for (const path of ['/ui/access/offboard?subject=user:alice', '/ui/audit', '/ui/audit/export', '/ui/cluster']) {
    assert.equal((await page.goto(t.url(path))).status(), 403, path);
  }
}

export default async function (t) {
  const page = await t.signInWithKey(t.adminKey);
  await t.step('grants, locks, roles and entitlements are managed', () => access(t, page));
  await t.step('a relationship is added and deleted', () => relationships(t, page));
  await t.step('a schema is checked, reviewed and written', () => schema(t, page));
  await t.step('audit records are filtered, compared and exported', () => audit(t, page));
  await t.step('every other view is accessible', async () => {
    for (const [name, path, text] of VIEWS) {
      await page.goto(t.url(path));
      await shows(page, text);
      await t.inspect(page, name);
    }
  });
  await t.step('a reader is refused every administrative action', () => reader(t));
  await t.step('the loss of a node and of the majority is visible', () => cluster(t, page));
}
