// Authenticates with tokens from `oidc-provider`, whose keys are behind TLS, a proxy and a bearer token.
//
// Usage: node oidc-provider.mjs PORTCULLIS FOLDER_WITH_NODE_MODULES

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { createHash, generateKeyPairSync } from 'node:crypto';
import fs from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import { createRequire } from 'node:module';
import net from 'node:net';
import path from 'node:path';
import { text } from 'node:stream/consumers';

import { assertGroupApplies, eventually, folder, listen, startNode, step, suite } from './portcullis.mjs';

const [binary, modules] = process.argv.slice(2);
const { default: Provider } = await import(createRequire(path.resolve(modules, 'package.json')).resolve('oidc-provider'));

const ACCOUNT = "o'brien@x.org";
const CALLBACK = 'http://127.0.0.1/callback';
const [keyFile, certificateFile, bearerFile] = ['tls.key', 'tls.crt', 'bearer'].map((name) => path.join(folder, name));
const subject = '-subj /CN=provider -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE';
const selfSigned = `req -x509 -newkey rsa:2048 -nodes -days 1 ${subject}`.split(' ');
execFileSync('openssl', [...selfSigned, '-keyout', keyFile, '-out', certificateFile], { stdio: 'ignore' });
const cert = fs.readFileSync(certificateFile);

let provider;
const server = https.createServer({ cert, key: fs.readFileSync(keyFile) }, async (request, response) => {
  if (request.url === '/jwks' && request.headers.authorization !== 'Bearer sesame') return response.writeHead(401).end();
  if (!request.url.startsWith('/interaction/')) return provider.callback()(request, response);
  const grant = new provider.Grant({ accountId: ACCOUNT, clientId: 'portcullis' });
  grant.addOIDCScope('openid');
  const result = { login: { accountId: ACCOUNT }, consent: { grantId: await grant.save() } };
  return provider.interactionFinished(request, response, result);
});
const port = await listen(server);
const issuer = `https://127.0.0.1:${port}`;

let tunnels = 0;
const proxy = http.createServer().on('connect', (request, client) => {
  if (request.url !== `127.0.0.1:${port}`) return client.end('HTTP/1.1 403 Forbidden\r\n\r\n');
  tunnels += 1;
  const upstream = net.connect(port, '127.0.0.1', () => client.write('HTTP/1.1 200 OK\r\n\r\n'));
  for (const [from, to] of [[client, upstream], [upstream, client]]) from.on('error', () => to.destroy()).pipe(to);
});

/** Replaces the provider with one that has a single new signing key. */
function rotate() {
  const key = generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey.export({ format: 'jwk' });
  const grant_types = ['authorization_code', 'client_credentials'];
  const api = { scope: '', audience: 'portcullis', accessTokenFormat: 'jwt' };
  provider = new Provider(issuer, {
    clients: [{ client_id: 'portcullis', client_secret: 'secret', redirect_uris: [CALLBACK], grant_types }],
    jwks: { keys: [key] },
    cookies: { keys: ['test'] },
    claims: { openid: ['sub', 'groups'] },
    findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, groups: ['Domain Users', 'CORP\\ops'] }) }),
    features: {
      devInteractions: { enabled: false },
      clientCredentials: { enabled: true },
      resourceIndicators: { enabled: true, getResourceServerInfo: () => api },
    },
  });
}

function send(url, options, body) {
  return new Promise((resolve, reject) => {
    https.request(new URL(url, issuer), { ca: cert, ...options }, resolve).on('error', reject).end(body);
  });
}

async function token(form) {
  const headers = { 'content-type': 'application/x-www-form-urlencoded' };
  const body = `${new URLSearchParams(form)}`;
  const response = await send('/token', { method: 'POST', auth: 'portcullis:secret', headers }, body);
  const content = await text(response);
  assert.equal(response.statusCode, 200, content);
  return JSON.parse(content);
}

/** Returns an ID token from the authorization code flow. */
async function signIn() {
  const [code_verifier, cookies] = ['v'.repeat(43), new Map()];
  const code_challenge = createHash('sha256').update(code_verifier).digest('base64url');
  const query = { client_id: 'portcullis', response_type: 'code', scope: 'openid', redirect_uri: CALLBACK };
  let url = `/auth?${new URLSearchParams({ ...query, code_challenge, code_challenge_method: 'S256' })}`;
  while (!url.startsWith(CALLBACK)) {
    const response = await send(url, { headers: { cookie: [...cookies.values()].join('; ') } });
    assert.ok(response.headers.location, await text(response));
    for (const cookie of response.headers['set-cookie'] ?? []) cookies.set(cookie.split('=')[0], cookie.split(';')[0]);
    url = response.headers.location;
  }
  const code = new URL(url).searchParams.get('code');
  return (await token({ grant_type: 'authorization_code', code, code_verifier, redirect_uri: CALLBACK })).id_token;
}

await suite(async () => {
  rotate();
  fs.writeFileSync(bearerFile, 'wrong\n');
  const callers = `[[issuers]]
    issuer = '${issuer}'
    audiences = ['portcullis']
    algorithms = ['RS256']
    jwks-ca-file = '${certificateFile}'
    jwks-proxy = 'http://127.0.0.1:${await listen(proxy)}'
    jwks-bearer-file = '${bearerFile}'
    subject = 'user:{sub}'
    groups = { claim = 'groups', object = 'group:{}' }`;
  const node = await startNode(binary, 'node', callers);
  const first = await signIn();

  await step('an alarm lasts until the keys are fetched', async () => {
    await eventually(async () => assert.match(await node.admin('cluster', 'status'), /JWKS_UNAVAILABLE/));
    await assert.rejects(node.whoami(first), /have not been fetched yet/);
    fs.writeFileSync(bearerFile, 'sesame\n');
    await eventually(async () => assert.doesNotMatch(await node.admin('cluster', 'status'), /JWKS_/));
    assert.ok(tunnels > 0);
  });
  await step('a new ID token is accepted at once, with escaped names', async () => {
    const groups = ['group:CORP%5Cops', 'group:Domain%20Users'];
    assert.deepEqual(await node.whoami(await signIn()), { caller: 'user:o%27brien@x.org', groups, rights: [] });
  });
  await step('grants and locks apply to its groups', () => assertGroupApplies(node, first, 'CORP\\ops'));
  await step("a client's access token is accepted", async () => {
    const { access_token } = await token({ grant_type: 'client_credentials', resource: 'urn:portcullis' });
    assert.equal((await node.whoami(access_token)).caller, 'user:portcullis');
  });
  await step('a rotation withdraws the old key', async () => {
    rotate();
    const second = await signIn();
    await eventually(() => node.whoami(second));
    await assert.rejects(node.whoami(first), /does not have/);
  });
});
