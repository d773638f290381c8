// Authenticates with access tokens from Keycloak.
//
// Usage: node keycloak.mjs PORTCULLIS KEYCLOAK_FOLDER

import assert from 'node:assert/strict';
import path from 'node:path';

import { assertGroupApplies, eventually, freePorts, start, startNode, step, suite } from './portcullis.mjs';

const [binary, keycloak] = process.argv.slice(2);
const [port] = await freePorts(1);
const base = `http://127.0.0.1:${port}`;

async function signIn(realm, client_id, username) {
  const body = new URLSearchParams({ grant_type: 'password', client_id, username, password: 'secret' });
  const response = await fetch(`${base}/realms/${realm}/protocol/openid-connect/token`, { method: 'POST', body });
  const content = await response.text();
  assert.ok(response.ok, content);
  return JSON.parse(content).access_token;
}

async function administer(method, resource, body) {
  const authorization = `Bearer ${await signIn('master', 'admin-cli', 'admin')}`;
  const headers = { authorization, 'content-type': 'application/json' };
  const response = await fetch(`${base}/admin/realms${resource}`, { method, headers, body: JSON.stringify(body) });
  const content = await response.text();
  assert.ok(response.ok, content);
  return content && JSON.parse(content);
}

function mapper(protocolMapper, config) {
  const inAccessToken = { ...config, 'access.token.claim': 'true' };
  return { name: protocolMapper, protocol: 'openid-connect', protocolMapper, config: inAccessToken };
}

const REALM = {
  realm: 'corp',
  enabled: true,
  accessTokenLifespan: 1800,
  groups: [{ name: 'Domain Users' }],
  roles: { realm: [{ name: 'On Call' }] },
  clients: [
    {
      clientId: 'cli',
      publicClient: true,
      directAccessGrantsEnabled: true,
      protocolMappers: [
        mapper('oidc-audience-mapper', { 'included.custom.audience': 'portcullis' }),
        mapper('oidc-group-membership-mapper', { 'claim.name': 'groups', 'full.path': 'true' }),
      ],
    },
  ],
  users: [['pat', "o'brien@x.org", true], ['eve', 'eve@x.org', false]].map(([username, email, emailVerified]) => ({
    username,
    email,
    emailVerified,
    firstName: username,
    lastName: username,
    enabled: true,
    groups: ['/Domain Users'],
    realmRoles: ['On Call'],
    credentials: [{ type: 'password', value: 'secret' }],
  })),
};

function callers(subject, claim) {
  return `[[issuers]]
    issuer = '${base}/realms/corp'
    audiences = ['portcullis']
    algorithms = ['RS256']
    subject = '${subject}'
    groups = { claim = '${claim}', object = 'group:{}' }`;
}

await suite(async () => {
  const options = ['--db=dev-mem', '--cache=local', '--http-host=127.0.0.1', `--http-port=${port}`];
  // The SSSD provider would look for the machine's D-Bus socket.
  options.push('--spi-storage--sssd--enabled=false');
  const administrator = { KC_BOOTSTRAP_ADMIN_USERNAME: 'admin', KC_BOOTSTRAP_ADMIN_PASSWORD: 'secret' };
  start('keycloak', path.join(keycloak, 'bin/kc.sh'), ['start-dev', ...options], administrator);
  await eventually(() => signIn('master', 'admin-cli', 'admin'), 1800);
  await administer('POST', '', REALM);
  const byEmail = await startNode(binary, 'by-email', callers('user:{email}', 'groups'));
  const byName = await startNode(binary, 'by-name', callers('user:{preferred_username}', 'realm_access.roles'));
  const first = await signIn('corp', 'cli', 'pat');

  await step('the keys are discovered, and names are escaped', async () => {
    const expected = { caller: 'user:o%27brien@x.org', groups: ['group:/Domain%20Users'], rights: [] };
    assert.deepEqual(await eventually(() => byEmail.whoami(first)), expected);
    assert.deepEqual(await byEmail.whoami(await signIn('corp', 'cli', 'pat')), expected);
  });
  await step('grants and locks apply to groups', () => assertGroupApplies(byEmail, first, '/Domain Users'));
  await step('realm roles are groups', async () => {
    assert.equal((await eventually(() => byName.whoami(first))).caller, 'user:pat');
    await assertGroupApplies(byName, first, 'On Call');
  });
  await step('an unverified address and another audience are refused', async () => {
    await assert.rejects(byEmail.whoami(await signIn('corp', 'cli', 'eve')), /`email_verified` is not true/);
    await assert.rejects(byEmail.whoami(await signIn('corp', 'admin-cli', 'pat')), /audience|`aud`/);
  });
  await step('a rotation withdraws the old key', async () => {
    const old = (await administer('GET', '/corp/components')).find((found) => found.providerId === 'rsa-generated');
    await administer('POST', '/corp/components', { ...old, id: undefined, name: 'next', config: { priority: ['200'] } });
    await administer('DELETE', `/corp/components/${old.id}`);
    const second = await signIn('corp', 'cli', 'pat');
    await eventually(() => byEmail.whoami(second));
    await assert.rejects(byEmail.whoami(first), /does not have/);
  });
});
