// Three secured nodes with the sample company, and the identity provider that they trust.

import { execFile } from 'node:child_process';
import { generateKeyPairSync } from 'node:crypto';
import fs from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import { promisify } from 'node:util';

import { eventually, folder, listen, start } from '../oidc/portcullis.mjs';
import { require } from './browser.mjs';

const { default: Provider } = await import(require.resolve('oidc-provider'));
const SECRET = 'a secret: with/signs+';
const LOGIN = '<!doctype html><title>Provider</title><form method=post><label>Name <input name=name></label><button>Log in</button></form>';

/** Starts a provider on `localhost`, which is another site than the nodes' `127.0.0.1`. */
export async function startProvider() {
  let provider, key, origins = ['https://127.0.0.1'];
  const server = http.createServer(async (request, response) => {
    if (request.url === '/other-site') return response.setHeader('content-type', 'text/html').end('<!doctype html><title>Other</title>');
    if (!request.url.startsWith('/interaction/')) return provider.callback()(request, response);
    if (request.method === 'GET') return response.setHeader('content-type', 'text/html').end(LOGIN);
    const accountId = new URLSearchParams(await text(request)).get('name');
    const grant = new provider.Grant({ accountId, clientId: 'console' });
    grant.addOIDCScope('openid');
    return provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } });
  });
  const issuer = `http://localhost:${await listen(server)}`;
  // Enough groups for a token that needs more than one cookie.
  const groups = Array.from({ length: 100 }, (_, nth) => `a-team-with-a-long-name-${nth}`);
  const register = (consoles = origins) => {
    origins = consoles;
    provider = new Provider(issuer, {
      clients: [{ client_id: 'console', client_secret: SECRET, redirect_uris: origins.map((origin) => `${origin}/ui/callback`) }],
      jwks: { keys: [key] },
      cookies: { keys: ['test'] },
      pkce: { required: () => true },
      claims: { openid: ['sub', 'groups'] },
      findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, groups }) }),
      features: { devInteractions: { enabled: false } },
      ttl: { AccessToken: 3600, Grant: 3600, IdToken: 3600, Interaction: 600, Session: 3600 },
    });
  };
  const rotate = () => {
    key = generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey.export({ format: 'jwk' });
    register();
  };
  rotate();
  return { issuer, register, rotate };
}

/** Starts a proxy that serves a node under `/tools/portcullis`, and nothing elsewhere. Returns that address. */
async function startProxy(node, tlsFolder) {
  const prefix = '/tools/portcullis';
  const [key, cert] = ['proxy.key', 'proxy.crt'].map((name) => path.join(folder, name));
  await promisify(execFile)('openssl', ['req', '-x509', '-newkey', 'rsa:2048', '-nodes', '-subj', '/CN=proxy', '-keyout', key, '-out', cert]);
  const ca = fs.readFileSync(path.join(tlsFolder, 'ca.crt'));
  const server = https.createServer({ key: fs.readFileSync(key), cert: fs.readFileSync(cert) }, (request, response) => {
    if (!request.url.startsWith(`${prefix}/`)) return response.writeHead(404).end();
    const options = { ca, method: request.method, headers: { ...request.headers, 'x-forwarded-prefix': prefix } };
    const relay = (answer) => answer.pipe(response.writeHead(answer.statusCode, answer.headers));
    request.pipe(https.request(`https://${node.http}${request.url.slice(prefix.length)}`, options, relay).on('error', () => response.destroy()));
  });
  return `https://127.0.0.1:${await listen(server)}${prefix}`;
}

export async function startCluster(binary, provider) {
  const [data, callers, secret, ready] = ['cluster', 'callers.toml', 'secret', 'ready.json'].map((name) => path.join(folder, name));
  fs.writeFileSync(secret, `${SECRET}\n`);
  fs.writeFileSync(callers, `[[issuers]]
    issuer = '${provider.issuer}'
    audiences = ['console']
    algorithms = ['RS256']
    subject = 'user:{sub}'
    groups = { claim = 'groups', object = 'group:{}' }
    console = { client-id = 'console', client-secret-file = '${secret}', name = 'Example ID' }`);
  const [monitoringToken, tokenFile] = ['0123456789abcdef'.repeat(4), path.join(folder, 'monitoring-token')];
  fs.writeFileSync(tokenFile, monitoringToken, { mode: 0o600 });
  const settings = { PORTCULLIS_MONITORING_TOKEN_FILE: tokenFile, PORTCULLIS_CALLERS_FILE: callers, PORTCULLIS_MAX_CLOCK_ERROR_MS: '10' };
  start('dev', binary, ['dev', '--secure', '--sample', '--base-port', '0', '--data-dir', data, '--ready-file', ready], settings);
  const { nodes } = await eventually(() => JSON.parse(fs.readFileSync(ready, 'utf8')), 180);
  const commands = nodes.map(({ pid }) => fs.readFileSync(`/proc/${pid}/cmdline`, 'utf8').split('\0').slice(1, -1));
  const proxy = await startProxy(nodes[0], path.join(data, 'node-1/tls'));
  provider.register([...nodes.map((node) => `https://${node.http}`), proxy]);

  const adminKey = fs.readFileSync(path.join(data, 'admin.key'), 'utf8').trim();
  const run = async (endpoints, args) => {
    const global = ['--timeout', '30s', '--ca-file', path.join(data, 'node-1/tls/ca.crt'), '--endpoint', endpoints.map(({ client }) => client).join()];
    return (await promisify(execFile)(binary, [...global, ...args], { env: { PORTCULLIS_API_KEY: adminKey } })).stdout.trim();
  };
  return {
    adminKey,
    monitoringToken,
    proxy,
    url: (target, node = 0) => `https://${nodes[node].http}${target}`,
    cli: (...args) => run(nodes, args),
    /** Returns ALLOW or DENY, as one node answers. */
    check: (node, ...question) => run([nodes[node]], ['check', ...question]).catch(({ stdout }) => stdout).then((line) => line.split(/\s/)[0]),
    stop: async (node) => process.kill(nodes[node].pid, 'SIGKILL'),
    start: async (node, { wait = true } = {}) => {
      nodes[node].pid = start(`node-${node + 1}`, binary, commands[node], settings).pid;
      if (wait) await eventually(() => run([nodes[node]], ['role', 'list']));
    },
  };
}
