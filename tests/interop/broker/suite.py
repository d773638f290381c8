"""Runs the broker against PostgreSQL, kube-apiserver and moto. Usage: suite.py PORTCULLIS TOOLS [TEST…]

TOOLS is the folder with `etcd`, `kube-apiserver` and `kubectl`. The interpreter must have the packages of requirements.txt.
"""

import contextlib
import functools
import itertools
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
import unittest
import urllib.parse
from pathlib import Path

import boto3
from systems import (
    Cluster,
    Kubernetes,
    Moto,
    Postgres,
    Process,
    Proxy,
    attempt,
    certificate,
    free_port,
    run,
    until,
)

sys.path.append(str(Path(__file__).resolve().parents[1]))

from balanced import Balanced

PORTCULLIS, TOOLS = (Path(argument).resolve() for argument in sys.argv[1:3])
GUIDE = Path(__file__).parents[3] / "docs/govern/broker.md"
FOLDER = Path(tempfile.mkdtemp())
STACK = contextlib.ExitStack()
TENANTS = (f"t{number}" for number in itertools.count())


def setUpModule():
    unittest.addModuleCleanup(run, "rm", "-rf", FOLDER)
    unittest.addModuleCleanup(STACK.close)
    FOLDER.chmod(0o711)
    for name in [name for name in os.environ if name.startswith(("AWS_", "PORTCULLIS_", "PG", "KUBE"))]:
        del os.environ[name]
    os.environ.update(AWS_EC2_METADATA_DISABLED="true", AWS_SHARED_CREDENTIALS_FILE=os.devnull, NO_PROXY="127.0.0.1")
    os.environ.update(AWS_CONFIG_FILE=str(FOLDER / "aws.config"))
    certificate(FOLDER)


@functools.cache
def cluster():
    started = Cluster(FOLDER, PORTCULLIS)
    STACK.callback(started.process.stop)
    os.environ.update(started.environment)
    return started


@functools.cache
def postgres():
    server = Postgres(FOLDER)
    STACK.callback(server.process.stop)
    print(f"PostgreSQL {server.sql('SHOW server_version')}", file=sys.stderr)
    server.sql("CREATE ROLE mirror LOGIN PASSWORD 'secret' CREATEROLE IN ROLE pg_signal_backend")
    (FOLDER / "postgres.password").write_text("secret\n")
    return server


@functools.cache
def kubernetes():
    server = Kubernetes(FOLDER, TOOLS)
    STACK.callback(server.etcd.stop)
    STACK.callback(server.process.stop)
    server.wait()
    server.kubectl("create clusterrole pod-reader --verb=get --resource=pods")
    for name, rule in [
        ("bindings", "--verb=list,create,patch,delete --resource=rolebindings"),
        ("bind", "--verb=bind --resource=clusterroles --resource-name=pod-reader"),
    ]:
        server.kubectl(f"create clusterrole {name} {rule}")
        server.kubectl(f"create clusterrolebinding {name} --clusterrole={name} --user=broker")
    return server


@functools.cache
def moto():
    server = Moto(FOLDER)
    STACK.callback(server.process.stop)
    server.wait()
    (FOLDER / "aws.credentials").write_text("[default]\naws_access_key_id = test\naws_secret_access_key = test\n")
    return server


def quoted(name):
    return '"' + name.replace('"', '""') + '"'


class Database:
    """The PostgreSQL target of one tenant."""

    name = "db"

    def __init__(self, tenant: str, server: Postgres | None = None) -> None:
        self.server, self.role = server or postgres(), f'{tenant} "admin"'
        self.proxy = Proxy(self.server.port)
        self.server.sql(f"CREATE ROLE {quoted(self.role)} ADMIN mirror")
        self.config = f"""
            [postgresql.db]
            host = "127.0.0.1"
            port = {self.proxy.port}
            user = "mirror"
            password-file = "postgres.password"
            ca-file = "ca.crt"
            rules = [{{ role = "dba", scope = "system:db", database-role = {json.dumps(self.role)} }}]
        """
        self.login("ann")

    def login(self, user):
        self.server.attempt(f"CREATE ROLE {quoted(user)} LOGIN PASSWORD 'secret'")

    def has(self, user="ann"):
        return self.server.attempt(f"SET ROLE {quoted(self.role)}", user).returncode == 0

    def count(self):
        members = f"SELECT count(*) FROM pg_auth_members WHERE roleid = '{quoted(self.role)}'::regrole"
        return int(self.server.sql(f"{members} AND member::regrole::text LIKE 'portcullis%'"))

    def session(self, user="ann"):
        """Opens a session that has run SET ROLE."""
        sleep = f"SELECT pg_sleep(600) -- {time.monotonic_ns()}"
        words = self.server.psql(user, f"SET ROLE {quoted(self.role)}", sleep)
        session = Process(FOLDER / "session.log", *words, env=os.environ | self.server.environment)
        STACK.callback(session.stop)
        session.is_open = lambda: bool(self.server.sql(f"SELECT 1 FROM pg_stat_activity WHERE query = '{sleep}'"))
        until("the session", session.is_open)
        return session


class Namespace:
    """The Kubernetes target of one tenant."""

    name = "kube"

    def __init__(self, tenant):
        self.server, self.namespace = kubernetes(), tenant
        self.proxy = Proxy(self.server.port)
        self.server.kubectl(f"create namespace {tenant}")
        self.config = f"""
            [kubernetes.kube]
            server = "https://127.0.0.1:{self.proxy.port}"
            ca-file = "ca.crt"
            token-file = "kubernetes.token"
            rules = [{{ role = "dba", scope = "system:kube", namespace = "{tenant}", cluster-role = "pod-reader" }}]
        """

    def kubectl(self, line, *more):
        return self.server.kubectl(f"-n {self.namespace} {line}", *more)

    def has(self, user="ann"):
        return self.server.attempt(f"-n {self.namespace} auth can-i get pods --as", user).stdout.strip() == "yes"

    def bindings(self):
        return self.kubectl("get rolebindings -o name -l portcullis/owner").split()

    def count(self):
        return len(self.bindings())


class Account:
    """The AWS target of one tenant."""

    name = "aws"

    def __init__(self, tenant):
        self.server, self.role, self.listener = moto(), tenant, free_port()
        self.proxy = Proxy(self.server.port)
        keys = {"aws_access_key_id": "test", "aws_secret_access_key": "test"}
        self.iam = boto3.client("iam", endpoint_url=self.server.url, region_name="us-east-1", **keys)
        arn = self.iam.create_role(RoleName=tenant, AssumeRolePolicyDocument="{}")["Role"]["Arn"]
        self.statement = {"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"}
        self.document = json.dumps({"Version": "2012-10-17", "Statement": [self.statement]})
        (FOLDER / "session.json").write_text(self.document)
        self.config = f"""
            [listener]
            address = "127.0.0.1:{self.listener}"
            tls-cert-file = "server.crt"
            tls-key-file = "server.key"
            [aws.aws]
            role-arn = "{arn}"
            region = "eu-west-1"
            sts-endpoint = "http://127.0.0.1:{self.proxy.port}"
            iam-endpoint = "http://127.0.0.1:{self.proxy.port}"
            credentials-file = "aws.credentials"
            rules = [{{ role = "dba", scope = "system:aws", session-policy-file = "session.json" }}]
        """

    def denial(self):
        names = self.iam.list_role_policies(RoleName=self.role)["PolicyNames"]
        (name,) = (name for name in names if name.startswith("portcullis-"))
        return self.iam.get_role_policy(RoleName=self.role, PolicyName=name)["PolicyDocument"]["Statement"][0]

    def exempt(self):
        return self.denial()["Condition"].get("StringNotLike", {}).get("aws:userid", [])

    def has(self):
        return bool(self.exempt())

    def count(self):
        return len(self.exempt())


class Case(unittest.TestCase):
    """A tenant of its own, with a broker that reaches the cluster and each target through proxies."""

    def start(self, *kinds, settings=""):
        self.tenant = next(TENANTS)
        self.link = Proxy(int(cluster().nodes[0]["client"].split(":")[1]))
        targets = [kind(self.tenant) for kind in kinds]
        for proxy in (self.link, *(target.proxy for target in targets)):
            self.addCleanup(proxy.close)
        self.cli(f"tenant create {self.tenant}")
        self.cli("role create dba --permission system#use")
        self.cli(f"role create {self.tenant} --permission tenant#read tenant#mirror", "system")
        self.cli(f"grant service:{self.tenant} {self.tenant} tenant:{self.tenant}", "system")
        config = FOLDER / f"{self.tenant}.toml"
        config.write_text(settings + "".join(target.config for target in targets))
        flags = f"--tenant {self.tenant} --endpoint 127.0.0.1:{self.link.port} --config {config}"
        log, key = FOLDER / f"{self.tenant}.log", self.key(f"service:{self.tenant}")
        self.broker = Process(log, PORTCULLIS, "broker", *flags.split(), "--api-key-file", key, cwd=FOLDER)
        self.addCleanup(self.broker.stop)
        until("the targets", lambda: len(self.cli("-o json target list").splitlines()) == len(targets))
        return targets

    def run(self, result=None):
        before = len(result.failures + result.errors)
        super().run(result)
        if len(result.failures + result.errors) > before and hasattr(self, "broker"):
            print(self.broker.log.read_text()[-3000:], file=sys.stderr)

    def attempt(self, line, tenant=None):
        return attempt(PORTCULLIS, "--timeout", "30s", "--tenant", tenant or self.tenant, *line.split())

    def cli(self, line, tenant=None):
        return run(PORTCULLIS, "--timeout", "30s", "--tenant", tenant or self.tenant, *line.split())

    def key(self, subject):
        path = FOLDER / f"{subject}.key"
        path.write_text(self.cli(f"key create {subject}"))
        return path

    def grant(self, target, subject="user:ann", flags=""):
        return self.cli(f"grant {subject} dba system:{target.name} {flags}")

    def state(self, grant):
        return self.cli(f"grants get {grant}").splitlines()[1].split(": ", 1)[1]

    def becomes(self, grant, state):
        until(f"{grant} to be {state}", lambda: self.state(grant).startswith(state))
        return grant

    def has_alarm(self):
        return "TARGET_FAILING" in self.attempt("cluster status").stdout


def split_guide():
    """Returns the guide's worked example, and the rest of the guide."""
    before, rest = GUIDE.read_text().split("\n## Example: temporary database access\n")
    example, after = rest.split("\n## ", 1)
    return example, before + after


class Guide(unittest.TestCase):
    def test_a_deactivation_in_the_identity_provider_ends_the_session_within_a_second(self):
        scim = f"https://{cluster().nodes[0]['http']}/t/default/scim/v2"
        path = f"{PORTCULLIS.parent}:{postgres().programs}:{os.environ['PATH']}"
        environment = os.environ | postgres().environment | {"SCIM": scim, "PATH": path}
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        folder = tempfile.mkdtemp(dir=FOLDER)
        words = ["timeout", "300", "bash", "-e"]
        shell = self.enterContext(subprocess.Popen(words, cwd=folder, env=environment, process_group=0, **pipes))
        self.addCleanup(os.killpg, shell.pid, signal.SIGKILL)
        took = {}
        example, _ = split_guide()
        for kind, block in re.findall(r"```(sh|console)\n(.*?)```", example, re.DOTALL):
            steps = [(block, "…")] if kind == "sh" else re.findall(r"^\$ (.*)\n((?:[^$].*\n)*)", block, re.MULTILINE)
            for command, expected in steps:
                began = time.monotonic()
                negation = "! " if expected.startswith(("DENY", "ERROR")) else ""
                shell.stdin.write(f"{negation}{{ {command}\n}} < /dev/null; echo '--- done'\n")
                shell.stdin.flush()
                printed = ""
                while (line := shell.stdout.readline()) != "--- done\n":
                    self.assertTrue(line, f"`{command}` failed: {printed}")
                    printed += line
                took[command.split()[0]] = time.monotonic() - began
                pattern = ".*".join(map(re.escape, expected.strip().split("…")))
                self.assertTrue(re.fullmatch(pattern, printed.strip(), re.DOTALL), f"`{command}` printed\n{printed}")
        print(f"the session ended {took['wait'] * 1000:.0f} ms after the deactivation returned", file=sys.stderr)
        self.assertLess(took["wait"], 1)

    def test_the_commands_of_the_broker_guide_work(self):
        # The guide's example uses the same names, so this test has its own servers.
        folder = Path(tempfile.mkdtemp(dir=FOLDER))
        own = Cluster(folder, PORTCULLIS)
        self.addCleanup(own.process.stop)
        server = Postgres(FOLDER)
        self.addCleanup(server.process.stop)
        server.sql("CREATE ROLE broker LOGIN PASSWORD 'secret' CREATEROLE IN ROLE pg_signal_backend")
        server.sql("CREATE ROLE orders_admin ADMIN broker; CREATE ROLE ann LOGIN PASSWORD 'secret'")
        _, text = split_guide()
        config = re.search(r"```toml\n(\[postgresql.*?)```", text, re.DOTALL)[1]
        config, count = re.subn(r'host = .*\nport = \d+', f'host = "127.0.0.1"\nport = {server.port}', config)
        self.assertEqual(count, 1)
        (folder / "broker.toml").write_text(config)
        (folder / "postgres.password").write_text("secret\n")
        (folder / "postgres-ca.pem").write_bytes((FOLDER / "ca.crt").read_bytes())
        path = f"{PORTCULLIS.parent}:{os.environ['PATH']}"
        options = {"cwd": folder, "env": os.environ | own.environment | {"PATH": path}}

        def shell(command):
            return run("bash", "-c", command, **options)

        (*prepare, serve), (get, revoke) = map(str.splitlines, re.findall(r"```sh\n(.*?)```", text, re.DOTALL))
        shell("portcullis role create orders-admin --permission database#administer")
        shell("portcullis grant user:ann orders-admin database:orders --id repair-1")
        for command in prepare:
            shell(command)
        self.assertNotEqual(server.attempt("SET ROLE orders_admin", "ann").returncode, 0)
        broker = Process(folder / "broker.log", "bash", "-c", f"exec {serve}", **options)
        self.addCleanup(broker.stop)
        until("the access", lambda: re.search(get.split("# ")[1].replace(" ", r"\s+"), shell(get)))
        server.sql("SET ROLE orders_admin", "ann")
        shell(revoke)
        self.assertNotEqual(server.attempt("SET ROLE orders_admin", "ann").returncode, 0)


class PostgreSQL(Case):
    def test_every_way_in_which_access_ends_closes_a_session_that_ran_set_role(self):
        (db,) = self.start(Database)
        self.cli("relationship create system:db#parent@region:eu")
        self.cli("lock add group:leavers#member --reason r")
        for end, undo in [
            ("lock add user:ann --reason r --id l", "lock remove l"),
            ("lock add region:eu --reason r --id l", "lock remove l"),
            ("relationship create group:leavers#member@user:ann", "relationship delete group:leavers#member@user:ann"),
            ("deactivation add user:ann", "deactivation remove user:ann"),
            ("role edit dba --elevated-only", "role edit dba --elevated-only=false"),
            ("offboard user:ann --keep-credentials", None),
        ]:
            grant = self.becomes(self.grant(db), "usable")
            session = db.session()
            self.cli(end)
            self.becomes(grant, "removed")
            self.assertFalse(session.is_open() or db.has(), end)
            if undo:
                self.cli(undo)
                self.becomes(grant, "usable")
                self.assertTrue(db.has(), undo)
                self.cli(f"revoke {grant} --wait-targets")
        self.cli("deactivation remove user:ann")
        self.cli("entitlement create e --role dba --scope system:db --who user:ann --max 1h --keep-alive 8s")
        self.cli(f"--api-key-file {self.key('user:ann')} request create e --id lapses")
        self.becomes("lapses", "usable")
        session = db.session()
        self.becomes("lapses", "removed")
        self.assertFalse(session.is_open())

    def test_deleting_the_tenant_ends_standing_access(self):
        (db,) = self.start(Database, settings='max-silence = "5s"')
        self.becomes(self.grant(db), "usable")
        self.cli(f"tenant delete {self.tenant}")
        until("the deleted tenant's access to end", lambda: db.count() == 0)

    def test_a_session_outlives_neither_nologin_nor_its_dropped_user(self):
        (db,) = self.start(Database)
        for user, change in [("bo", "ALTER ROLE bo NOLOGIN VALID UNTIL '2000-01-01'"), ("cy", "DROP ROLE cy")]:
            db.login(user)
            grant = self.becomes(self.grant(db, f"user:{user}"), "usable")
            session = db.session(user)
            # The next poll would end the session of a dropped user before the test has seen it survive the change.
            self.broker.child.send_signal(signal.SIGSTOP)
            db.server.sql(change)
            self.assertTrue(session.is_open())
            self.broker.child.send_signal(signal.SIGCONT)
            self.cli(f"revoke {grant} --wait-targets")
            self.assertFalse(session.is_open())

    def test_other_memberships_and_their_sessions_are_left_alone(self):
        (db,) = self.start(Database, settings='reconcile-every = "1s"')
        first, second = (self.becomes(self.grant(db), "usable") for _ in range(2))
        session = db.session()
        self.cli(f"revoke {first} --wait-targets")
        self.assertTrue(session.is_open() and db.has())
        db.server.sql(f"GRANT {quoted(db.role)} TO ann")
        self.cli(f"revoke {second} --wait-targets")
        self.assertTrue(session.is_open() and db.has())
        self.assertEqual(db.count(), 0)

    def test_drift_is_repaired_and_a_role_that_owns_objects_loses_its_access(self):
        (db,) = self.start(Database, settings='reconcile-every = "1s"')
        grant = self.becomes(self.grant(db), "usable")
        own = db.server.sql(f"SELECT rolname FROM pg_roles WHERE shobj_description(oid, 'pg_authid') LIKE '%{grant}%'")
        session = db.session()
        db.server.sql(f"DROP ROLE {own}")
        until("the repair", db.has)
        self.assertFalse(session.is_open())
        db.server.sql(f"COMMENT ON ROLE {own} IS NULL")
        marked = f"SELECT shobj_description(oid, 'pg_authid') FROM pg_roles WHERE rolname = '{own}'"
        until("the comment to return", lambda: db.server.sql(marked))
        db.server.sql(f"SET ROLE {own}; SELECT lo_create(0)", "ann")
        self.cli("lock add user:ann --reason r --id l")
        self.becomes(grant, "removed")
        self.assertFalse(db.has())
        self.cli("lock remove l")
        until("the role to be used again", db.has)

    def test_names_are_identifiers_and_never_another_role(self):
        (db,) = self.start(Database)
        odd, long = "Zoë\"; DROP ROLE ann; --'\\", "x" * 63
        for user in (odd, long):
            db.login(user)
        db.server.sql("CREATE ROLE staff NOLOGIN")
        self.becomes(self.grant(db, f"user:{run(PORTCULLIS, 'id', 'escape', odd)}"), "usable")
        self.assertTrue(db.has(odd))
        for user in (f"{long}y", "public", "staff", "late"):
            grant = self.becomes(self.grant(db, f"user:{user}"), "failed (the holder has no database user")
        self.assertEqual(db.count(), 1)
        db.login("late")
        self.becomes(grant, "usable")


class RoleBindings(Case):
    def test_only_the_broker_s_own_bindings_change(self):
        (kube,) = self.start(Namespace, settings='reconcile-every = "1s"')
        kube.kubectl("create rolebinding theirs --clusterrole=pod-reader --user=bo")
        self.becomes(self.grant(kube, "user:system:kube-scheduler"), "failed (names that start with `system:`")
        grant = self.becomes(self.grant(kube), "usable")
        until("access", kube.has)
        (binding,) = kube.bindings()
        kube.kubectl(f"set subject {binding} --user=mallory")
        until("the repair", lambda: "mallory" not in kube.kubectl("get rolebindings -o json") and kube.bindings())
        kube.kubectl(f"label {binding} portcullis/owner-")
        until("the label to return", kube.bindings)
        copy = json.loads(kube.kubectl(f"get {binding} -o json"))
        copy["metadata"] |= {"namespace": "default", "uid": None, "resourceVersion": None}
        (FOLDER / "copy.json").write_text(json.dumps(copy))
        kube.server.kubectl("create -f copy.json")
        kube.kubectl(f"patch {binding} --type=merge -p", '{"metadata": {"finalizers": ["example.org/keep"]}}')
        self.cli(f"revoke {grant} --wait-targets")
        until("the end of access", lambda: not kube.has())
        self.assertTrue(kube.has("bo"))
        kube.server.kubectl(f"-n default get {binding}")

    def test_a_role_that_does_not_exist_is_not_usable(self):
        def target(tenant):
            kube = Namespace(tenant)
            kube.config = kube.config.replace('cluster-role = "pod-reader"', 'namespace-role = "late:pod_reader"')
            kube.kubectl("create role binder --verb=get,bind --resource=roles")
            kube.kubectl("create rolebinding binder --role=binder --user=broker")
            return kube

        (kube,) = self.start(target)
        grant = self.becomes(self.grant(kube), "failed (the Role `late:pod_reader` does not exist")
        kube.kubectl("create role late:pod_reader --verb=get --resource=pods")
        self.becomes(grant, "usable")
        until("access", kube.has)

    def test_a_binding_that_was_restored_with_another_uid_is_removed(self) -> None:
        (kube,) = self.start(Namespace, settings='reconcile-every = "1h"')
        grant = self.becomes(self.grant(kube), "usable")
        (binding,) = kube.bindings()
        saved = json.loads(kube.kubectl(f"get {binding} -o json"))
        saved["metadata"] |= {"uid": None, "resourceVersion": None}
        (FOLDER / "saved.json").write_text(json.dumps(saved))
        kube.kubectl("replace --force -f saved.json")
        self.cli(f"revoke {grant} --wait-targets")
        self.assertEqual(kube.count(), 0)


class Sts(Case):
    def test_a_holder_gets_bounded_credentials_that_a_deny_policy_revokes(self):
        (aws,) = self.start(Account)
        aws.iam.put_role_policy(RoleName=aws.role, PolicyName="theirs", PolicyDocument=aws.document)
        line = f"{PORTCULLIS} aws-credentials aws --broker https://127.0.0.1:{aws.listener}"
        ann, bo = (
            f"{line} --broker-ca-file {FOLDER}/ca.crt --api-key-file {self.key(who)}" for who in ("user:ann", "user:bo")
        )
        grant = self.becomes(self.grant(aws, flags="--for 5m"), "usable")
        self.assertIn("`user:bo` has no active grant", attempt(*bo.split(), "--grant", grant).stderr)
        (FOLDER / "limited.key").write_text(self.cli("key create user:ann --role reader"))
        limited = attempt(*ann.split()[:-1], str(FOLDER / "limited.key"))
        self.assertIn("is limited to the role `reader`", limited.stderr)
        (FOLDER / "aws.config").write_text(f"[profile ann]\ncredential_process = {ann}\n")
        sts = boto3.Session(profile_name="ann").client("sts", endpoint_url=aws.server.url, region_name="eu-west-1")
        user_id = sts.get_caller_identity()["UserId"]
        end = json.loads(self.cli(f"-o json grants get {grant}"))["end"][:19] + "Z"
        aws.proxy.sent = b""
        self.assertEqual(json.loads(run(*ann.split()))["Expiration"], end)
        asked = dict(
            urllib.parse.parse_qsl(re.search(rb"Action=AssumeRole.*?Version=2011", aws.proxy.sent)[0].decode())
        )
        self.assertEqual(asked["DurationSeconds"], "900")
        allowed, bound = json.loads(asked["Policy"])["Statement"]
        self.assertEqual((allowed, bound["Effect"]), (aws.statement, "Deny"))
        self.assertEqual(bound["Condition"], {"DateGreaterThanEquals": {"aws:CurrentTime": end}})

        def is_denied(user_id):
            def like(pattern):
                return re.fullmatch(pattern.replace("*", ".*"), user_id)

            return bool(like(aws.denial()["Condition"]["StringLike"]["aws:userid"])) and not any(
                map(like, aws.exempt())
            )

        self.assertFalse(is_denied(user_id))
        self.becomes(self.grant(aws, "user:bo"), "usable")
        self.cli(f"revoke {grant} --wait-targets")
        self.assertTrue(is_denied(user_id))
        self.assertFalse(is_denied("AROA:somebody-else"))
        self.assertIn("has no active grant", attempt(*ann.split()).stderr)
        run(*bo.split())
        theirs = aws.iam.get_role_policy(RoleName=aws.role, PolicyName="theirs")["PolicyDocument"]
        self.assertEqual(theirs, json.loads(aws.document))

    def test_one_lock_is_one_change_of_the_policy(self) -> None:
        (aws,) = self.start(Account)
        grants = [self.grant(aws, f"user:u{number}") for number in range(30)]
        for grant in grants:
            self.becomes(grant, "usable")
        for change, state, count in [("add system:aws --reason r --id l", "removed", 0), ("remove l", "usable", 30)]:
            aws.proxy.sent = b""
            self.cli(f"lock {change}")
            self.becomes(grants[0], state)
            self.assertEqual((aws.count(), aws.proxy.sent.count(b"Action=PutRolePolicy")), (count, 1))


class Faults(Case):
    def kill_at(self, step, proxy, grant, state):
        """Lets the broker send `step` messages and kills it, unless the grant reaches the state first."""
        proxy.trap = (step, self.broker.stop)
        changed = grant()
        until("the kill or the change", lambda: not self.broker.is_running() or self.state(changed) == state)
        was_killed, proxy.trap = proxy.trap is None, None
        if was_killed:
            until("the kill", lambda: not self.broker.is_running())
        return changed, was_killed

    def survives_kills(self, kind):
        (target,) = self.start(kind, settings='reconcile-every = "1h"')
        self.cli(f"revoke {self.becomes(self.grant(target), 'usable')} --wait-targets")
        for step in itertools.count(1):
            kills = 0
            # Killed while adding, and revoked before the restart.
            grant, was_killed = self.kill_at(step, target.proxy, lambda: self.grant(target), "usable")
            if was_killed:
                self.cli(f"revoke {grant}")
                self.assertTrue(self.state(grant) == "not yet removed" or target.count() == 0)
                self.broker.start()
                self.becomes(grant, "removed")
                self.assertEqual(target.count(), 0)
                # Killed while adding, and still wanted.
                grant, was_killed = self.kill_at(step, target.proxy, lambda: self.grant(target), "usable")
                if was_killed:
                    self.broker.start()
                kills += 1
            self.becomes(grant, "usable")
            self.assertEqual(target.count(), 1)
            session = kind is Database and target.session()
            _, was_killed = self.kill_at(step, target.proxy, lambda g=grant: self.cli(f"revoke {g}") and g, "removed")
            if was_killed:
                self.broker.start()
                kills += 1
            self.becomes(grant, "removed")
            self.assertFalse(target.count() or (session and session.is_open()))
            if not kills:
                self.assertGreater(step, 1)
                print(f"{target.name}: killed at {step - 1} steps", file=sys.stderr)
                return

    def test_kills_at_each_step_in_postgresql(self):
        self.survives_kills(Database)

    def test_kills_at_each_step_in_kubernetes(self):
        self.survives_kills(Namespace)

    def test_kills_at_each_step_in_aws(self):
        self.survives_kills(Account)

    def test_a_target_that_is_down_raises_an_alarm_and_delays_no_other(self):
        targets = self.start(Database, Namespace, Account)
        db, kube, aws = targets
        db.login("bo")
        for down in targets:
            old = self.becomes(self.grant(down), "usable")
            # moto forgets everything when it stops, so it stops answering instead.
            if down is aws:
                aws.proxy.is_silent = True
            else:
                down.server.process.stop()
            refused = self.attempt(f"revoke {old} --wait-targets --target-timeout 1s")
            self.assertEqual(refused.returncode, 2)
            self.assertIn(f"{old} in target {down.name}: not yet removed", refused.stderr)
            new = self.grant(down, "user:bo")
            for other in (target for target in targets if target is not down):
                self.cli(f"revoke {self.becomes(self.grant(other), 'usable')} --wait-targets --target-timeout 5s")
            until("the alarm", self.has_alarm)
            self.becomes(new, "not yet usable (")
            if down is aws:
                aws.proxy.heal()
            else:
                down.server.process.start()
                down.server.wait()
            self.cli(f"revoke {old} --wait-targets")
            self.becomes(new, "usable")
            self.assertEqual(down.count(), 1)
            until("the end of the alarm", lambda: not self.has_alarm())
            self.cli(f"revoke {new} --wait-targets")
        self.assertEqual([db.count(), kube.count(), aws.count()], [0, 0, 0])

    def test_a_dead_broker_raises_the_alarm_when_a_removal_is_overdue(self):
        (db,) = self.start(Database)
        grant = self.becomes(self.grant(db), "usable")
        self.broker.stop()
        self.cli("deactivation add user:ann")
        self.assertEqual(self.state(grant), "not yet removed")
        until("the alarm", self.has_alarm)
        self.broker.start()
        until("the end of the alarm", lambda: not self.has_alarm())
        self.assertFalse(db.has())

    def test_without_the_cluster_grants_end_on_time_and_elevated_access_after_the_silence(self):
        db, kube = self.start(Database, Namespace, settings='max-silence = "25s"')
        for user in ("bo", "dee"):
            db.login(user)
        self.cli("entitlement create e --role dba --scope system:db --who user:ann --max 1h")
        self.cli(f"--api-key-file {self.key('user:ann')} request create e --id elevated")
        self.becomes("elevated", "usable")
        self.becomes(self.grant(db, "user:bo"), "usable")
        for restarts in (False, True):
            short = [self.grant(target, "user:dee", "--for 12s") for target in (db, kube)]
            for grant in short:
                self.becomes(grant, "usable")
            self.link.is_silent = True
            if restarts:
                self.broker.stop()
                self.broker.start()
            until("the short grants to end", lambda: not db.has("dee") and kube.count() == 0)
            self.assertTrue(db.has("ann"))
            until("elevated access to end", lambda: not db.has("ann"))
            self.assertTrue(db.has("bo"))
            self.assertEqual(self.state(short[0]), "not yet removed")
            self.link.heal()
            until("elevated access to return", db.has)
            self.becomes(short[0], "removed")


class BehindBalancer(unittest.TestCase):
    def test_revoked_access_is_removed_when_the_broker_s_node_is_cut_off(self):
        folder = Path(tempfile.mkdtemp(dir=FOLDER))
        nodes = Balanced(self.enterContext(contextlib.ExitStack()), str(PORTCULLIS), folder)
        db = Database("balanced")
        self.addCleanup(db.proxy.close)
        config = FOLDER / "balanced.toml"
        config.write_text(db.config)
        nodes.run("role create dba --permission system#use")
        nodes.run("grant user:ann dba system:db --id ann")
        # The other tests leave the credentials of their secured cluster in the environment.
        options = {"cwd": FOLDER, "env": {"PORTCULLIS_ENDPOINT": nodes.address}}
        self.addCleanup(Process(folder / "broker.log", PORTCULLIS, "broker", "--config", config, **options).stop)
        until("the access", db.has)
        nodes.cut_off()
        nodes.run("revoke ann")
        nodes.await_recovery("the removal", lambda: not db.has())


if __name__ == "__main__":
    unittest.main(argv=[sys.argv[0], "-v", *sys.argv[3:]], warnings="ignore")
