// How sessions begin and end, and what other sites can do with them.

import assert from 'node:assert/strict';

const FIRST_LOAD_BYTES_MAX = 300_000;

async function assertEnded(page, why) {
  await page.waitForURL(/\/ui\/sign-in/);
  assert.match(await page.locator('#message').innerText(), why);
}

export default async function (t) {
  await t.step('the first load is small and stays on the node', async () => {
    const [page, responses] = [await t.newPage(), []];
    page.on('response', (response) => response.status() === 200 && responses.push(response.body().then(({ length }) => [response.url(), length])));
    await page.goto(t.url('/'));
    assert.equal(await page.getByText('Choose a user').count(), 0);
    await t.inspect(page, 'sign-in');
    await page.getByLabel('API key').fill(t.adminKey);
    await page.keyboard.press('Enter');
    await page.waitForURL(t.url('/ui/'));
    const loaded = await Promise.all(responses.map((response) => response.catch(() => [t.url('/'), 0])));
    const bytes = loaded.reduce((sum, [, length]) => sum + length, 0);
    console.log(`   the sign-in page and My access, with their assets: ${bytes} bytes`);
    assert.ok(bytes > 10_000 && bytes < FIRST_LOAD_BYTES_MAX);
    assert.ok(loaded.every(([url]) => url.startsWith(t.url('/'))));
    await page.getByTitle('Switch tenant').click();
    await page.getByRole('link', { name: 'system' }).waitFor();
    await t.inspect(page, 'tenants');
    await page.goto(t.url('/ui/nothing'));
    await t.inspect(page, 'not-found');
  });
  await t.step('cookies are out of reach of scripts, and signing out ends the session on every node', async () => {
    const page = await t.signIn('zoe');
    const cookies = async () => (await page.context().cookies(t.url('/'))).filter(({ name }) => name.startsWith('__Host-portcullis-session'));
    assert.deepEqual((await cookies()).map(({ httpOnly, secure, sameSite }) => [httpOnly, secure, sameSite]), Array(2).fill([true, true, 'Lax']));
    const stolen = await cookies();
    await page.getByRole('button', { name: 'Sign out' }).click();
    await page.waitForURL(/sign-in/);
    assert.deepEqual(await cookies(), []);
    for (const node of [0, 1, 2]) {
      await page.context().addCookies(stolen);
      await page.goto(t.url('/ui/', node));
      await assertEnded(page, /signed out/);
    }
  });
  await t.step('another site can link to the console, but cannot post to it or frame it', async () => {
    const page = await t.signIn('alice');
    const visit = async (markup) => {
      await page.goto(`${t.provider.issuer}/other-site`);
      await page.evaluate((html) => (document.body.innerHTML = html), markup);
    };
    await visit(`<form method=post action="${t.url('/ui/sign-out')}"><button>Go</button></form>`);
    const [refused] = await Promise.all([page.waitForResponse(t.url('/ui/sign-out')), page.getByRole('button').click()]);
    assert.equal(refused.status(), 403);
    await page.waitForURL(t.url('/ui/sign-out'));
    await visit(`<a href="${t.url('/ui/')}">Go</a>`);
    await page.getByRole('link').click();
    assert.equal(await page.locator('#user').innerText(), 'user:alice');
    const framed = await page.request.get(t.url('/ui/'), { headers: { 'sec-fetch-site': 'cross-site', 'sec-fetch-dest': 'iframe' } });
    assert.deepEqual([framed.status(), framed.headers()['x-frame-options']], [403, 'DENY']);
  });
  await t.step("a provider's answer works only in the browser that began the sign-in", async () => {
    const [first, second] = [await t.newPage(), await t.newPage()];
    const start = t.url(`/ui/sign-in/oidc?issuer=${encodeURIComponent(t.provider.issuer)}`);
    const begin = async (page) => new URL((await page.request.get(start, { maxRedirects: 0 })).headers().location).searchParams;
    const [query] = [await begin(first), await begin(second)];
    assert.equal(query.get('code_challenge_method'), 'S256');
    const answer = `/ui/callback?code=wrong&state=${query.get('state')}`;
    assert.match(await (await second.goto(t.url(answer))).text(), /did not begin in this browser/);
    assert.match(await (await first.goto(t.url(`${answer}&iss=https://other.test`, 1))).text(), /wrong <code>iss/);
    assert.match(await (await first.goto(t.url(`${answer}&iss=${t.provider.issuer}`, 1))).text(), /answered with status 400/);
  });
  await t.step('an open page is signed out by a lock, a not-before time and a revoked key', async () => {
    for (const [name, why, command] of [
      ['lara', /lock/, ['--tenant', 'system', 'lock', 'add', 'user:lara', '--reason', 'test']],
      ['lars', /lock/, ['lock', 'add', 'user:lars', '--reason', 'test']],
      ['nora', /not-before/, ['not-before', 'set', 'user:nora']],
    ]) {
      const page = await t.signIn(name, t.url('/ui/', 2));
      await t.cli(...command);
      await assertEnded(page, why);
    }
    const key = await t.createKey('user:kim');
    const page = await t.signInWithKey(key, 1);
    await t.cli('key', 'revoke', key.split('_')[1]);
    await assertEnded(page, /revoked/);
  });
  await t.step('a withdrawn signing key ends its sessions', async () => {
    const page = await t.signIn('walt');
    t.provider.rotate();
    // A token with an unknown key makes the node fetch the keys again.
    await t.eventually(async () => {
      const other = await t.newPage();
      try {
        await other.goto(t.url(`/ui/sign-in/oidc?issuer=${encodeURIComponent(t.provider.issuer)}`));
        await other.getByLabel('Name').fill('zoe');
        await other.getByRole('button', { name: 'Log in' }).click();
        await other.waitForURL(/127\.0\.0\.1/);
        assert.equal(await other.locator('#user').count(), 1);
      } finally {
        await other.context().close();
      }
    });
    await assertEnded(page, /key/);
  });
}
