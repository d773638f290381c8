#!/usr/bin/env python3
"""Records what a release stores, for the compatibility tests. See docs/internals/testing.md.

usage: record.py NAME CHECKOUT BINARY [logs] [nodes]

CHECKOUT is a checkout of the release and BINARY its `portcullis`. Writes to tests/releases/NAME; by default both parts.
Needs cargo, tar, xz, curl with HTTP/2, and the ports 27620 to 27622. To record a release:

1. Run these commands:
       eval "$(cargo xtask env)"
       tests/releases/record.py NAME CHECKOUT BINARY
       tests/releases/record_killed.py NAME BINARY
   If the SQL of `sync` has changed, keep the output of `sync init --print` as `sync-init.txt`, and test its upgrade in `interop/sync`.
2. If the tests list kinds that no log covers, add commands to `extra-script.txt` and record again. A new enum of commands or refusals
   goes in `KINDS` below, and in `cover` of storage's `tests/releases.rs`. Planned syntax goes in `later-syntax.txt`.
"""
import base64, contextlib, json, os, re, shlex, shutil, subprocess, sys, tempfile, time, urllib.parse
from pathlib import Path

HERE = Path(__file__).resolve().parent
RECORDER = HERE.parent.parent / 'crates/cluster/storage/src/state/tests/releases/recorder.rs'
# The enums of which every variant has to appear in a log.
KINDS = ('Command', 'Elevation', 'Refusal', 'Elevation/Refusal', 'AccessReview/Refusal', 'Witnessed/Refusal', 'ParametersError',
         'IdpStep', 'IdpRefusal', 'ShardStep', 'ShardChange', 'MoveStep', 'ShardReconcile', 'ShardRefusal', 'OpenFgaRefusal',
         'Configuration/Refusal')
# The features of `cargo xtask test`, so that its build is reused.
FEATURES = ('portcullis/planted-faults,portcullis-lease/planted-faults,portcullis-sim/mutants,portcullis-machine/test-support,'
            'portcullis-eval/test-support,portcullis-storage/test-support')
START = 'clock 2026-12-01T12:00:00Z 50\nin system\ninitialise 00112233445566778899aabbccddeeff 1\nin default\n'
PORT = 27620
# Tokens, cursors and decisions have to outlive the default retention.
FLAGS = ['--history-retention-s', '3000000000', '--decision-log-days', '30000', '--decision-log', '*', '--signals', 'off',
         '--clock-sync', 'ignore']

SCHEMA = '''use expiration
caveat office(ip ipaddress, net string) { ip.in_cidr(net) }
definition user {}
definition group {
  relation member: user | group#member
}
definition document {
  relation viewer: user | user:* | group#member | user with office | user with expiration
  relation banned: user
  permission view = viewer - banned
}
'''
# A line that begins with `!` is refused, which is stored too.
WRITES = '''role create viewer --permission document#view
role create editor --permission document#edit --inherits viewer
role create auditor --permission log#read
role create root --permission server#* --elevated-only
relationship create document:plan#parent@folder:q3 group:eng#member@user:ann group:leads#member@user:lea
grant group:eng#member editor folder:q3 --id eng --reason "team folder"
grant user:bob viewer document:plan --id bob --until 2099-01-01T00:00:00Z --tag audit
grant user:cy viewer document:plan --id later --from 2098-01-01T00:00:00Z
grant user:eve viewer document:plan --id eve --metadata '{"ticket":"OPS-1"}'
grant user:fay viewer document:plan --id fay
revoke fay --reason left
lock add user:eve --id stolen --reason laptop
sod create apart --roles root,auditor --static
entitlement create logs --role auditor --scope log:prod --who group:eng#member --max 1h --approve "1 of group:leads#member"
--as user:ann request create logs --for 20m --reason incident --id r1
--as user:lea review approve r1
--as user:ann relinquish r1
external add user:max --sponsor user:lea --until 2099-01-01T00:00:00Z --reason contract
risk set user:bob 40
!grant user:ann nosuchrole folder:q3
!entitlement create bad --role auditor --scope log:prod --who user:ann --max 1h --auto-approve-if "duratoin > 1"
tenant create docs
--tenant docs schema write schema.zed
--tenant docs relationship create document:a#viewer@group:all#member group:all#member@user:ann document:b#viewer@user:* document:b#banned@user:bob
--tenant docs relationship create 'document:c#viewer@user:ann[office:{"net":"10.0.0.0/8"}]' document:d#viewer@user:ann[expiration:2099-01-01T00:00:00Z]
!--tenant docs relationship create document:a#nosuch@user:ann
!--tenant docs relationship create 'document:e#viewer@user:ann[office:{"nett":"10.0.0.0/8"}]' '''
LATER_WRITES = '''grant user:gus viewer document:plan --id gus
offboard user:gus --reason left
audit erase user:gus
deactivation add user:hal --reason leave
route set docs --method GET --path /documents/{id} --permission view --resource document:{id}
entitlement create vault --role auditor --scope log:vault --who user:ann --max 1h --approve "1 of user:lea" --strict'''
BEFORE_APPROVAL = '''role create operator --permission server#restart
entitlement create glass --role operator --scope server:db --who user:* --max 30m --emergency --approve "1 of user:lea,user:leo deny 2"
--as user:olga request create glass --reason outage --id outage
--as user:lea review deny outage --reason unnecessary
entitlement edit glass --approve "1 of user:lea,user:leo"'''
READS = '''role list
grants list
grants get bob
lock list
sod list
entitlement list
request get r1
external list
risk list
relationship export
check user:ann edit document:plan
check user:bob view document:plan --consistency fail_closed
check user:cy view document:plan --consistency minimize_latency
check user:dee view document:plan
check user:eve view document:plan
lookup permissions user:ann document:plan
--tenant docs schema read
--tenant docs relationship export
--tenant docs lookup resources user:ann view document
--tenant docs lookup subjects view document:b user
--tenant docs check user:bob view document:b
--tenant docs check user:ann view document:c
--tenant docs check user:ann view document:c --context '{"ip":"10.1.2.3"}' '''
# The data of a tenant in a shard. The later writes follow its move, or the start of it.
TENANT_WRITES = '''role create viewer --permission document#view
role create auditor --permission log#read
relationship create document:plan#parent@folder:q3 group:eng#member@user:ann group:eng#member@user:dee
grant group:eng#member viewer folder:q3 --id eng --reason "team folder"
grant user:bob viewer document:plan --id bob --until 2099-01-01T00:00:00Z
grant user:eve viewer document:plan --id eve
grant user:fay viewer document:plan --id fay
lock add user:eve --id stolen --reason laptop
entitlement create logs --role auditor --scope log:prod --who group:eng#member --max 1h --approve "1 of user:lea"
risk set user:bob 40'''
TENANT_LATER_WRITES = '''grant user:cy viewer document:plan --id cy
revoke fay --reason left
relationship delete group:eng#member@user:dee'''
# These show no revisions of records, which a move changes.
TENANT_READS = ['relationship export', *(f'check user:{name} view document:plan' for name in ('ann', 'bob', 'cy', 'dee', 'eve', 'fay'))]
# The leaves of that version keep this name when it is erased.
HELD_AT_9 = [f'relationship {change} employee:zebulon#parent@department:sales' for change in ('create', 'delete')]
MODEL = {
    'schema_version': '1.1',
    'type_definitions': [{'type': 'user'}, {
        'type': 'doc',
        'relations': {'editor': {'this': {}}, 'viewer': {'union': {'child': [{'this': {}}, {'computedUserset': {'relation': 'editor'}}]}}},
        'metadata': {'relations': {
            'editor': {'directly_related_user_types': [{'type': 'user'}]},
            'viewer': {'directly_related_user_types': [{'type': 'user'}, {'type': 'user', 'condition': 'small'}]}}}}],
    'conditions': {'small': {'name': 'small', 'expression': 'n < max',
                             'parameters': {'n': {'type_name': 'TYPE_NAME_INT'}, 'max': {'type_name': 'TYPE_NAME_INT'}}}}}


def pack(folder, archive):
    for path in list(Path(folder).rglob('*')):
        if path.is_file() and re.fullmatch(r'LOG|LOG\.old\..*|LOCK|OPTIONS-\d+', path.name):
            path.unlink()
    subprocess.run(['tar', '--sort=name', '--owner=0', '--group=0', '--numeric-owner', '-cJf', archive, '-C', folder,
                    *sorted(os.listdir(folder))], check=True, env={**os.environ, 'XZ_OPT': '-9e'})


def language_script(checkout, inputs):
    """Returns a script that writes every schema and caveat of the release's own tests, valid or not."""
    lines, count = [], iter(range(1, 10**6))

    def schema(text):
        name = f'schema-{next(count)}'
        (inputs / name).write_text(text)
        lines.append(f'write-schema @{name}')

    for path in sorted(checkout.glob('crates/engine/schema/testscripts/*')):
        for block in re.findall(r'^schema\n((?:\|.*\n)+)', path.read_text(), re.M):
            schema(re.sub(r'^\| ?', '', block, flags=re.M))
    for path in sorted(checkout.glob('fuzz/corpus/schema/*')):
        with contextlib.suppress(UnicodeDecodeError):
            schema(path.read_text())
    for line in (HERE / 'later-syntax.txt').read_text().splitlines():
        if not line.startswith('#'):
            schema(line)
    for path in sorted(checkout.glob('crates/engine/caveat/testscripts/*')):
        for line in path.read_text().splitlines():
            word, _, rest = line.rsplit(' ->', 1)[0].partition(' ')
            if word == 'caveat':
                parameters, _, expression = rest.partition(')')
                lines.append('delete-relationships doc')
                schema(f'caveat c{parameters}) {{\n{expression}\n}}\ndefinition doc {{ relation r: doc with c }}')
            elif word in ('write', 'evaluate') and ' with ' not in rest and ' -> error: ' in line:
                # A context that does not fit its parameters is refused when it is written. Scripts split words at spaces.
                context = json.dumps(json.loads(rest), separators=(',', ':')).replace(' ', '\\u0020')
                lines.append(f'write-relationships touch doc:a#r@doc:b[c:{context}]')
    return START + '\n'.join(lines) + '\n'


def configuration_limits_script() -> str:
    """Returns a script whose changes have too many items, and too many patterns."""
    roles = (f'create-role r{n} doc#view' for n in range(10_001))
    entitlements = (f'create-entitlement e{n} viewer doc:a user:ann justify ticket:T{n}' for n in range(101))
    changes = (f'apply-configuration {" && ".join(parts)}\n' for parts in (roles, entitlements))
    return START + 'create-role viewer doc#view\n' + ''.join(changes)


def record_logs(checkout, out, scratch):
    """Has the release's own crates apply its scripts, which reach commands and refusals that no client can."""
    inputs, recordings = scratch / 'inputs', scratch / 'recordings'
    inputs.mkdir()
    scripts = {path.stem: path.read_text() for path in checkout.glob('crates/engine/machine/testscripts/*.txt')}
    # The rest of this script stores 100,000 relationships.
    scripts['limits'] = scripts['limits'].split('# Relationships that one filter deletes.')[0]
    scripts['extra'], *others = re.split(r'^# Log (\w+)\.', (HERE / 'extra-script.txt').read_text(), flags=re.M)
    scripts |= {f'extra_{name}': '#' + script for name, script in zip(others[::2], others[1::2])}
    scripts['configuration_limits'] = configuration_limits_script()
    scripts['language'] = language_script(checkout, inputs)
    for name, script in scripts.items():
        (inputs / f'{name}.script').write_text(script)

    # As a second binary of the main package it reuses the dependencies that were built for the release.
    program = checkout / 'crates/portcullis/src/bin/record-logs'
    program.mkdir(parents=True)
    try:
        shutil.copy(RECORDER, program)
        (program / 'main.rs').write_text('''//! Records one script.
mod recorder;
use portcullis_storage::{codec, log, state};
fn main() {
    let paths: Vec<std::path::PathBuf> = std::env::args_os().skip(1).map(Into::into).collect();
    recorder::record(&std::fs::read_to_string(&paths[0]).unwrap(), paths[0].parent().unwrap(), &paths[1]);
}
''')
        built = subprocess.run(['cargo', 'build', '--locked', '--workspace', '--features', FEATURES, '--bin', 'record-logs',
                                '--examples', '--message-format=json-render-diagnostics'], cwd=checkout, check=True, stdout=subprocess.PIPE)
    finally:
        shutil.rmtree(program)
    executables = filter(None, (json.loads(line).get('executable') for line in built.stdout.splitlines()))
    recorder = next(path for path in executables if path.endswith('record-logs'))
    for name in sorted(scripts):
        subprocess.run([recorder, inputs / f'{name}.script', recordings / name], check=True)
    pack(recordings, out / 'logs.tar.xz')

    # The release's frozen samples have every variant; the byte after the format version is its position.
    samples = (checkout / 'crates/cluster/storage/frozen/values-v1.txt').read_text()
    kinds = [f'{of}::{name} {int(position, 16)}\n' for of, name, position in re.findall(r'^(\S+)::(\w+) ..(..)', samples, re.M)
             if of in KINDS]
    assert {kind.split('::')[0] for kind in kinds} == set(KINDS), 'the frozen samples have other names'
    (out / 'kinds.txt').write_text(''.join(kinds))


class Node:
    """A one-node cluster of the release in a folder, and the answers that a later build has to repeat."""

    def __init__(self, binary, folder, flags, client_flags):
        folder.mkdir(parents=True)
        self.binary, self.folder, self.flags, self.client_flags = binary, folder, FLAGS + flags, client_flags
        self.commands, self.calls, self.requests, self.tenants, self.keys = [], [], [], [], []

    @contextlib.contextmanager
    def running(self):
        addresses = [part for nth, flag in enumerate(['--listen', '--peer-listen', '--http-listen'])
                     for part in (flag, f'127.0.0.1:{PORT + nth}')]
        process = subprocess.Popen([self.binary, 'serve', '--node-id', '1', '--data-dir', 'data', *addresses, *self.flags],
                                   cwd=self.folder, stderr=subprocess.DEVNULL)
        try:
            yield
        finally:
            process.terminate()
            process.wait()

    def run(self, args):
        return subprocess.run([self.binary, '--endpoint', f'127.0.0.1:{PORT}', *args], cwd=self.folder, capture_output=True, text=True)

    def ok(self, line, tries=1):
        for _ in range(tries):
            if (done := self.run(self.client_flags + shlex.split(line))).returncode == 0:
                return done
            time.sleep(0.2)
        sys.exit(f'`{line}` failed: {done.stderr}')

    def keep(self, line, status=(0, 1, 3), client_flags=None):
        args = (self.client_flags if client_flags is None else client_flags) + ['-o', 'json', *shlex.split(line)]
        done = self.run(args)
        assert done.returncode in status and (done.stdout or done.returncode == 2), (line, done)
        rows = [json.loads(row) if row.startswith('{') else row for row in done.stdout.splitlines()]
        self.commands.append({'args': args, 'status': done.returncode, 'stdout': rows})

    def call(self, method, request, keep=True, shard=None):
        """Calls what the command line does not offer. Returns the response, in protobuf like the request."""
        framed = subprocess.run(['curl', '-sS', '--noproxy', '*', '--http2-prior-knowledge', '-H', 'content-type: application/grpc',
                                 *(['-H', f'portcullis-shard: {shard}'] if shard else []),
                                 '--data-binary', '@-', f'http://127.0.0.1:{PORT}/portcullis.v1.{method}'], check=True,
                                input=b'\0' + len(request).to_bytes(4, 'big') + request, stdout=subprocess.PIPE).stdout
        assert len(framed) > 5, f'{method} was refused'
        if keep:
            self.calls.append({'method': method, 'shard': shard, 'request': base64.b64encode(request).decode(),
                               'response': base64.b64encode(framed[5:]).decode()})
        return framed[5:]

    def http(self, path: str, body: dict | None = None, method: str = 'POST', keep: bool = True) -> dict:
        """Sends a request that has to succeed, as a GET if it has no body. Returns the response."""
        method, text = ('GET', '') if body is None else (method, json.dumps(body))
        answer = subprocess.check_output(['curl', '-sS', '--fail', '--noproxy', '*', '-X', method, '-H', 'content-type: application/json',
                                          '--data-binary', text, f'http://127.0.0.1:{PORT + 2}{path}'])
        response = json.loads(answer or '{}')
        if keep:
            self.requests.append({'method': method, 'path': path, 'body': text, 'response': response})
        return response

    def key(self, name: str, line: str, tries: int = 1) -> list[str]:
        """Stores the API key that a command prints. Returns the client flags that use it."""
        (self.folder / name).touch(0o600)
        (self.folder / name).write_text(self.ok(line, tries).stdout)
        shutil.copy(self.folder / 'data/tls/ca.crt', self.folder)
        return ['--ca-file', 'ca.crt', '--api-key-file', name]

    def ok_in(self, tenant: str, lines: str) -> None:
        for line in lines.splitlines():
            self.ok(f'--tenant {tenant} {line}')

    def keep_tenant(self, tenant: str, reads: list[str]) -> None:
        self.tenants.append(tenant)
        for line in reads:
            self.keep(f'--tenant {tenant} {line}')

    def keep_state_hash(self, shard: str | None = None) -> None:
        revision = fields(self.call('Cluster/StateHash', b'', keep=False, shard=shard))[1]
        self.call('Cluster/StateHash', bytes([1 << 3]) + revision, shard=shard)

    def keep_audit_log(self):
        (self.folder / 'head.txt').write_text(self.ok('audit head').stdout)
        self.ok('audit export --out audit.jsonl')
        self.keys = [part for line in self.ok('-o json audit keys --all').stdout.splitlines()
                     for part in ('--key', json.loads(line)['publicKey'])]
        self.keep(f'audit verify audit.jsonl {shlex.join(self.keys)} --previous-head head.txt', status=(0,))

    def finish(self):
        (self.folder / 'recorded.json').write_text(json.dumps({
            'serve_flags': self.flags, 'client_flags': self.client_flags, 'audit_keys': self.keys,
            'commands': self.commands, 'calls': self.calls, 'requests': self.requests, 'tenants': self.tenants}, indent=1))


def fields(message):
    """Returns the encoded fields of a protobuf message, without their tags, by their numbers."""
    def varint(at):
        end = next(end for end in range(at, len(message)) if message[end] < 128) + 1
        return sum((byte & 127) << 7 * nth for nth, byte in enumerate(message[at:end])), end

    found, at = {}, 0
    while at < len(message):
        tag, start = varint(at)
        length, at = varint(start)
        at += length if tag & 7 == 2 else 0
        found[tag >> 3] = message[start:at]
    return found


def record_plain(binary, folder):
    node = Node(binary, folder, [], [])
    (folder / 'schema.zed').write_text(SCHEMA)
    with node.running():
        node.ok('cluster init', tries=50)
        for line in WRITES.splitlines():
            if line.startswith('!'):
                assert node.run(shlex.split(line[1:])).returncode == 2, line
            else:
                node.ok(line)
    # After a restart the rows so far are in tables, and the later ones in the write-ahead log.
    with node.running():
        node.ok('role list', tries=50)
        node.ok('grant user:dee viewer document:plan --id dee')
        token = re.search(r'"token":"(.+?)"', node.ok('-o json check user:dee view document:plan').stdout)[1]
        node.ok('revoke dee')
        lookup = '--tenant docs lookup resources user:ann view document'
        cursor = node.ok(f'{lookup} --limit 1').stderr.split()[-1]
        node.ok('--tenant docs relationship create document:z#viewer@user:ann')
        for line in READS.splitlines():
            node.keep(line)
        node.keep(f'check user:dee view document:plan --at {token}', status=(0,))
        node.keep(f'check user:dee view document:plan --consistency at_least_as_fresh --token {token}', status=(1,))
        node.keep(f'{lookup} --cursor {cursor}', status=(0,))
        # A first page of one row, and then the page after its token.
        for method, page_size, page_token in [('Grants/ListGrants', 5, 6), ('Relationships/ReadRelationships', 4, 5)]:
            first = fields(node.call(method, bytes([page_size << 3, 1]), keep=False))
            node.call(method, bytes([page_token << 3 | 2]) + first[2])
        node.keep_audit_log()
        node.ok('audit export --records --out records.jsonl')
        node.keep(f'audit verify records.jsonl {shlex.join(node.keys)}', status=(0,))
        node.keep_state_hash()
    node.ok('audit decisions export --data-dir data --out decisions.jsonl')
    node.keep('audit decisions verify decisions.jsonl', status=(0,))
    node.finish()


def record_openfga(binary: Path, folder: Path) -> None:
    """Keeps a store with two models, of which only the older one lets editors view."""
    def key(user: str, relation: str = 'viewer') -> dict:
        return {'user': f'user:{user}', 'relation': relation, 'object': 'doc:a'}

    node = Node(binary, folder, [], [])
    with node.running():
        node.ok('cluster init', tries=50)
        node.ok_in('default', TENANT_WRITES)
        node.ok('shard list', tries=50)
        store = '/stores/' + node.http('/stores', {'name': 'docs'}, keep=False)['id']
        narrower = json.loads(json.dumps(MODEL))
        narrower['type_definitions'][1]['relations']['viewer'] = {'this': {}}
        older, _ = (node.http(f'{store}/authorization-models', model, keep=False)['authorization_model_id'] for model in (MODEL, narrower))
        tuples = [key('zoë'), key('ann', 'editor'), key('bob') | {'condition': {'name': 'small', 'context': {'max': 10}}}, key('fay')]
        node.http(f'{store}/write', {'writes': {'tuple_keys': tuples}}, keep=False)
        node.http(f'{store}/write', {'deletes': {'tuple_keys': [key('fay')]}}, keep=False)
        node.http(f'{store}/assertions/{older}', {'assertions': [{'tuple_key': key('ann'), 'expectation': True}]}, 'PUT', keep=False)

        for path in ('/stores', store, f'{store}/authorization-models', f'{store}/assertions/{older}'):
            node.http(path)
        node.http(f'{store}/read', {'continuation_token': node.http(f'{store}/read', {'page_size': 1})['continuation_token']})
        changes = f'{store}/changes?page_size=2'
        node.http(f'{changes}&continuation_token={urllib.parse.quote(node.http(changes)["continuation_token"])}')
        node.http(f'{store}/list-objects', {'type': 'doc', 'relation': 'viewer', 'user': 'user:zoë'})
        for user, more, is_allowed in [('zoë', {}, True), ('fay', {}, False), ('ann', {}, False), ('ann', {'authorization_model_id': older}, True),
                                       ('bob', {'context': {'n': 9}}, True), ('bob', {'context': {'n': 10}}, False)]:
            assert node.http(f'{store}/check', {'tuple_key': key(user)} | more)['allowed'] == is_allowed, (user, more)
        # These cancel out, so a later build can repeat them.
        for change in ('writes', 'deletes'):
            node.http(f'{store}/write', {change: {'tuple_keys': [key('cy')]}, 'authorization_model_id': older})
            node.http(f'{store}/check', {'tuple_key': key('cy')})
        node.keep_audit_log()
        node.keep_state_hash()
    node.finish()


def record_shards(binary: Path, folder: Path, flags: list[str]) -> Node:
    """Keeps a shard with a tenant that was created there and one that moved there, and backups of it and of the root."""
    node = Node(binary, folder, flags, [])
    with node.running():
        node.ok('cluster init', tries=50)
        node.ok('shard create eu --nodes 1', tries=50)
        node.ok('tenant create placed --shard eu')
        node.ok('tenant create moved --shard root')
        for tenant in ('default', 'placed', 'moved'):
            node.ok_in(tenant, TENANT_WRITES)
        node.ok('--timeout 60s tenant move moved --to eu')
        for tenant in ('placed', 'moved'):
            node.ok_in(tenant, TENANT_LATER_WRITES)
            node.keep_tenant(tenant, [*TENANT_READS, 'role list', 'grants list', 'lock list', 'entitlement list', 'risk list'])
        node.keep_audit_log()
        (folder / 'eu-head.txt').write_text(node.ok('audit head --shard eu').stdout)
        (folder / 'eu-key.txt').write_text(node.ok('audit keys --shard eu').stdout.strip())
        node.keep_state_hash()
        node.keep_state_hash('eu')
        node.ok('backup create root.backup')
        node.ok('backup create eu.backup --shard eu')
    node.finish()
    return node


def record_moving(binary: Path, folder: Path) -> None:
    """Keeps a move that has copied its tenant. It cannot hand the tenant over while only the source blocks a caller."""
    node = Node(binary, folder, ['--tls'], ['--ca-file', 'data/tls/ca.crt'])
    with node.running():
        node.client_flags = node.key('root.key', 'cluster init --admin user:root', tries=50)
        for shard in ('eu', 'us'):
            node.ok(f'shard create {shard} --nodes 1', tries=50)
        node.ok('tenant create acme --shard eu')
        node.ok_in('acme', TENANT_WRITES)
        node.ok('--tenant system grant service:web reader tenant:acme')
        node.ok('--tenant system grant service:leaked reader tenant:acme')
        web, leaked = node.key('web.key', 'key create service:web'), node.key('leaked.key', 'key create service:leaked')
        node.ok('shard block eu service:leaked --reason leaked')
        assert node.run([*node.client_flags, *shlex.split('--timeout 3s tenant move acme --to us')]).returncode == 2
        node.ok_in('acme', TENANT_LATER_WRITES)
        node.ok('tenant export acme acme.jsonl')
        node.keep_tenant('acme', TENANT_READS)
        node.keep('--tenant acme check user:bob view document:plan', status=(0,), client_flags=web)
        node.keep('--tenant acme check user:bob view document:plan', status=(2,), client_flags=leaked)
        shown = node.ok('tenant get acme')
        assert 'blocks a caller' in shown.stdout + shown.stderr, shown
    node.finish()


def record_erased(binary, folder):
    """An erasure takes a snapshot and purges the log, so this state cannot be rebuilt."""
    node = Node(binary, folder, [], [])
    with node.running():
        node.ok('cluster init', tries=50)
        for line in ['role create viewer --permission document#view', 'grant user:bob viewer document:plan --id bob',
                     'grant user:fay viewer document:plan --id fay', 'revoke fay --reason left', 'audit erase user:fay']:
            node.ok(line)
        metrics = ['curl', '-sS', '--noproxy', '*', f'http://127.0.0.1:{PORT + 2}/metrics']
        deadline = time.monotonic() + 60
        while not re.search(r'^portcullis_raft_purged_index\S* [1-9]', subprocess.check_output(metrics, text=True), re.M):
            assert time.monotonic() < deadline, 'the log was not purged'
            time.sleep(0.2)
        node.keep('grants list', status=(0,))
        node.keep_audit_log()
    node.finish()


def record_recovery(binary: Path, folder: Path) -> None:
    """Keeps a backup, the archive of later changes and a tenant export, and not the data folder."""
    node = Node(binary, folder, ['--backup-to', 'backups', '--archive-changes'], [])
    (folder / 'schema.zed').write_text(SCHEMA)
    with node.running():
        node.ok('cluster init', tries=50)
        node.ok('backup status', tries=100)
        for line in WRITES.splitlines() + LATER_WRITES.splitlines():
            if not line.startswith('!'):
                node.ok(line)
        for line in READS.splitlines():
            node.keep(line)
        for tenant in ('default', 'docs'):
            node.ok(f'tenant export {tenant} {tenant}.jsonl')
        node.keep_audit_log()
    shutil.rmtree(folder / 'data')
    node.flags = FLAGS
    node.finish()


def record_stuck(binary: Path, folder: Path) -> None:
    """Keeps the data folder if the release has the defect that makes this approval stop the node."""
    node = Node(binary, folder, [], [])
    with node.running():
        node.ok('cluster init', tries=50)
        node.ok('deactivation add user:unused', tries=50)
        for line in BEFORE_APPROVAL.splitlines():
            node.ok(line)
        is_stuck = node.run(shlex.split('--as user:leo review approve outage')).returncode != 0
    if not is_stuck:
        shutil.rmtree(folder)


def record_tls(binary, folder):
    node = Node(binary, folder, ['--tls'], ['--ca-file', 'data/tls/ca.crt'])
    with node.running():
        node.client_flags = node.key('root.key', 'cluster init --admin user:root', tries=50)
        for line in ['role create viewer --permission document#view', 'grant user:bob viewer document:plan --id bob',
                     '--tenant system grant service:web reader tenant:default', 'audit rotate-key']:
            node.ok(line)
        web, revoked = node.key('web.key', 'key create service:web'), node.key('revoked.key', 'key create service:web')
        node.ok('key revoke ' + (folder / 'revoked.key').read_text().split('_')[1])
        for line in ['whoami', 'cluster authority list', 'audit keys --all']:
            node.keep(line, status=(0,))
        node.keep('check user:bob view document:plan', status=(0,), client_flags=web)
        node.keep('revoke bob', status=(2,), client_flags=web)
        node.keep('check user:bob view document:plan', status=(2,), client_flags=revoked)
        node.keep_audit_log()
    node.finish()


def record_held(binary: Path, folder: Path) -> None:
    """Keeps folders that were held at versions at which later releases do not serve."""
    for version, writes in [(6, []), (9, HELD_AT_9), (11, ['--tenant system role create writer --permission tenant#write'])]:
        archiving = ['--backup-to', 'backups', '--archive-changes'] if version == 9 else []
        node = Node(binary, folder / f'version-{version}', [*archiving, '--active-version-max', str(version)], [])
        with node.running():
            node.ok('cluster init', tries=50)
            if archiving:
                node.ok('backup status', tries=100)
            for line in TENANT_WRITES.splitlines()[:-1] + TENANT_LATER_WRITES.splitlines() + writes:
                node.ok(line)
            for line in TENANT_READS:
                node.keep(line)
        node.flags = node.flags[:-2]
        node.finish()

    # The root is restored, and still waits for its shard.
    node = record_shards(binary, folder / 'recovering', ['--active-version-max', '10'])
    shutil.rmtree(node.folder / 'data')
    node.ok('backup restore root.backup --data-dir data --node-id 1 --lost-shards eu')
    with node.running():
        node.ok('check user:bob view document:plan', tries=100)
    node.flags = FLAGS
    node.finish()


def main():
    if len(sys.argv) < 4 or not set(sys.argv[4:]) <= {'logs', 'nodes'}:
        sys.exit(__doc__)
    out, checkout, binary = HERE / sys.argv[1], Path(sys.argv[2]).resolve(), Path(sys.argv[3]).resolve()
    parts = sys.argv[4:] or ['logs', 'nodes']
    out.mkdir(exist_ok=True)
    for name in [name for name in os.environ if name.startswith('PORTCULLIS_')]:
        del os.environ[name]
    with tempfile.TemporaryDirectory() as scratch:
        scratch = Path(scratch)
        if 'logs' in parts:
            record_logs(checkout, out, scratch)
        if 'nodes' in parts:
            record_plain(binary, scratch / 'nodes/plain')
            record_erased(binary, scratch / 'nodes/erased')
            record_tls(binary, scratch / 'nodes/tls')
            record_recovery(binary, scratch / 'nodes/recovery')
            record_stuck(binary, scratch / 'nodes/stuck')
            record_openfga(binary, scratch / 'nodes/openfga')
            record_shards(binary, scratch / 'nodes/shards', [])
            record_moving(binary, scratch / 'nodes/moving')
            if json.loads(subprocess.check_output([binary, '-o', 'json', 'version']))['clusterVersionMin'] == 1:
                record_held(binary, scratch / 'nodes')
            pack(scratch / 'nodes', out / 'nodes.tar.xz')


main()
