// Two people request, approve, use and revoke access while a node is killed.

import assert from 'node:assert/strict';

import { button } from './browser.mjs';

const MARKUP = '<img src=x onerror=alert(1)>"</textarea><b id=injected>';
const QUESTION = ['user:erin', 'view', 'folder:finance'];

const message = (page, text) => page.locator('#message', { hasText: text }).waitFor();

/** Opens a confirmation dialog and submits it. */
async function confirm(page, scope, name) {
  await button(scope, name).click();
  await button(page.locator('dialog[open]'), name).click();
}

export default async function (t) {
  const leader = Number(JSON.parse(await t.cli('cluster', 'status', '-o', 'json')).leader) - 1;
  const [one, other] = [0, 1, 2].filter((node) => node !== leader);
  const decisions = () => Promise.all([one, other].map((node) => t.check(node, ...QUESTION)));
  const erin = await t.signIn('erin', t.url('/ui/', leader));
  const bob = await t.signIn('bob', t.url('/ui/approvals', one));
  const card = bob.locator('article', { hasText: 'user:erin as viewer' });

  await t.step('a refused form keeps its input, and can be corrected', async () => {
    await t.inspect(bob, 'approvals');
    await bob.getByLabel('Comment').first().fill('half a thought');
    await erin.getByRole('link', { name: 'Request finance-documents' }).click();
    await erin.getByLabel('Reason').fill(MARKUP);
    await erin.getByLabel('Duration').fill('9h');
    await button(erin, 'Request access').click();
    await erin.getByRole('alert').waitFor();
    assert.equal(await erin.getByLabel('Reason').inputValue(), MARKUP);
    await t.inspect(erin, 'request');
    await erin.getByLabel('Duration').fill('2h');
  });
  await t.step('a lost answer is shown as unknown, and neither a retry nor a double click acts twice', async () => {
    const loseAnswer = (route) => route.fetch().then(() => route.abort());
    const headers = { 'portcullis-fragment': 'another-key' };
    const overload = (route) => route.fulfill({ status: 429, headers, body: '<div class="notice bad">Overloaded</div>' });
    // One route serves both, because the removal of a used-up route races with the next one.
    const faults = [loseAnswer, overload];
    await erin.route(t.url('/ui/request', leader), (route) => faults.shift()?.(route) ?? route.continue());
    await button(erin, 'Request access').click();
    await erin.getByText('The outcome is unknown.').waitFor();
    await button(erin, 'Request access').click();
    await erin.getByText('Overloaded').waitFor();
    assert.equal(await erin.getByText('The outcome is unknown.').count(), 1);
    await button(erin, 'Request access').dblclick();
    await message(erin, 'Your request was sent');
    const listed = await t.cli('request', 'list');
    assert.equal(listed.split('\n').filter((line) => /user:erin\s+viewer/.test(line)).length, 1, listed);
  });
  await t.step('the inbox shows the request by itself, as text, and keeps what was typed', async () => {
    assert.equal(await card.locator('.quote').innerText(), MARKUP);
    assert.match(await card.innerText(), /2h.*55 of 100.*document#view/s);
    assert.equal(await bob.locator('#injected').count(), 0);
    assert.equal(await bob.getByLabel('Comment').first().inputValue(), 'half a thought');
    assert.deepEqual(await decisions(), ['DENY', 'DENY']);
  });
  await t.step('the leader is killed, and the session continues at another node', async () => {
    await t.stop(leader);
    await erin.getByText('Live updates are interrupted').waitFor();
    await t.eventually(async () => assert.equal((await erin.goto(t.url('/ui/', other))).status(), 200));
    await erin.getByRole('heading', { name: 'Waiting for approval' }).waitFor();
  });
  await t.step('a shortened approval from a phone gives access', async () => {
    await bob.setViewportSize({ width: 390, height: 844 });
    await card.getByLabel('Shorten to').fill('20m');
    await button(card, 'Approve').click();
    await message(bob, 'for 20m');
    await erin.locator('tr', { hasText: 'folder:finance' }).getByText(/^in 1\dm \d\ds$/).waitFor();
    assert.deepEqual(await decisions(), ['ALLOW', 'ALLOW']);
    await t.inspect(erin, 'my-access');
  });
  await t.step('the approver ends the access, and no node allows it', async () => {
    const id = new URL(await erin.locator('tr', { hasText: 'folder:finance' }).getByRole('link').getAttribute('href'), erin.url()).search;
    await bob.goto(t.url(`/ui/approvals/request${id}`, one));
    await t.inspect(bob, 'request-details');
    await confirm(bob, bob, 'End access');
    await message(bob, 'In force on every node');
    assert.deepEqual(await decisions(), ['DENY', 'DENY']);
    await erin.locator('tr', { hasText: 'folder:finance' }).waitFor({ state: 'detached' });
    await t.start(leader);
    assert.equal(await t.check(leader, ...QUESTION), 'DENY');
  });
  await t.step('glass is broken with the keyboard alone, renewed, relinquished and reviewed', async () => {
    await erin.goto(t.url('/ui/request?entitlement=production-emergency', other));
    for (const key of ['Tab', 'Enter', 'Tab', 'Tab']) await erin.keyboard.press(key);
    await erin.keyboard.type('Checkout is down');
    for (const key of ['Tab', 'Enter']) await erin.keyboard.press(key);
    await message(erin, 'You now hold db-admin');
    const row = erin.locator('tr', { hasText: 'environment:production' });
    await button(row, 'Renew').click();
    await t.inspect(erin, 'dialog');
    await button(erin.locator('dialog[open]'), 'Renew').click();
    await message(erin, 'renewed');
    await confirm(erin, row, 'Relinquish');
    await message(erin, 'The access has ended');
    await erin.getByRole('link', { name: 'All my requests' }).click();
    await erin.getByText('Emergency access, to review').waitFor();
    await t.inspect(erin, 'my-requests');
    const dana = await t.signIn('dana', t.url('/ui/approvals', leader));
    await button(dana, 'Justified').click();
    await dana.getByText('No requests are waiting for you').waitFor();
    await t.inspect(dana, 'approvals-empty');
  });
  await t.step('an access review revokes a grant', async () => {
    await bob.goto(t.url('/ui/approvals', one));
    await bob.getByRole('link', { name: 'quarterly-viewers' }).click();
    await bob.getByRole('checkbox', { name: 'user:erin' }).check();
    await button(bob, 'Revoke selected').click();
    await button(bob, 'Revoke 1 grant').click();
    await message(bob, 'Revoked 1 grant');
    assert.equal(await t.check(one, 'user:erin', 'view', 'document:budget'), 'DENY');
    await t.inspect(bob, 'access-review');
  });
}
