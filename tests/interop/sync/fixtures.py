"""The servers of the suite, and an application with its own database and tenant."""

import functools
import http.client
import itertools
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import unittest
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

import psycopg
from broker.systems import Postgres, Process, attempt, certificate, free_port, run
from local import TIMEOUT_S, Dev, free_ports, until
from psycopg.types.json import Jsonb

from sync.oracle import RELATIONS, SCHEMA, State, Terms, parse

PORTCULLIS, NEWEST = (Path(argument).resolve() for argument in sys.argv[1:3])
FOLDER = Path(tempfile.mkdtemp())
STACK = ExitStack()
NAMES = (f"t{number}" for number in itertools.count())
PASSWORD = "hunter2 p@ss/'"
INIT = "init " + " ".join(f"--relation={relation}" for relation in RELATIONS)
Connection = psycopg.Connection[Any]


def prepare() -> ExitStack:
    STACK.callback(shutil.rmtree, FOLDER)
    FOLDER.chmod(0o711)
    for name in [name for name in os.environ if name.startswith(("PORTCULLIS_", "PG"))]:
        del os.environ[name]
    certificate(FOLDER)
    (FOLDER / "password").write_text(f"{PASSWORD}\n")
    return STACK


def new_folder() -> Path:
    return Path(tempfile.mkdtemp(dir=FOLDER))


@functools.cache
def postgres(is_newest: bool) -> Postgres:
    is_newest = is_newest or "SYNC_ONLY_NEWEST" in os.environ
    server = Postgres(FOLDER, Postgres.clone(NEWEST, FOLDER) if is_newest else None)
    STACK.callback(server.process.stop)
    print(f"PostgreSQL {server.sql('SHOW server_version')}", file=sys.stderr)
    server.sql(f"CREATE ROLE sync LOGIN PASSWORD $${PASSWORD}$$; CREATE ROLE app LOGIN PASSWORD 'secret'")
    server.sql("ALTER ROLE app SET deadlock_timeout = '20ms'")
    return server


@functools.cache
def cluster(nodes: int) -> Dev:
    return Dev(STACK, str(PORTCULLIS), new_folder(), f"--nodes={nodes}")


@contextmanager
def request(address: str, path: str, body: object = None) -> Iterator[http.client.HTTPResponse]:
    with closing(http.client.HTTPConnection(address, timeout=TIMEOUT_S)) as connection:
        if body is None:
            connection.request("GET", path)
        else:
            connection.request("POST", path, json.dumps(body), {"Content-Type": "application/json"})
        yield connection.getresponse()


def write(connection: Connection, *changes: str) -> str:
    """Stores each relationship, or deletes it if it starts with `-`. Returns the ticket."""
    for change in changes:
        key, terms = parse(change.removeprefix("-"))
        if change.startswith("-"):
            where = "(resource, relation, subject) = (%s, %s, %s)"
            connection.execute(f"DELETE FROM portcullis.relationships WHERE {where}", key)
        else:
            connection.execute(
                "INSERT INTO portcullis.relationships (resource, relation, subject, caveat, context, expires_at) "
                "VALUES (%s, %s, %s, %s, %s, %s) ON CONFLICT (resource, relation, subject) DO UPDATE "
                "SET caveat = excluded.caveat, context = excluded.context, expires_at = excluded.expires_at",
                (*key, terms.caveat, terms.context and Jsonb(terms.context), terms.expires_at),
            )
    return connection.execute("SELECT pg_current_xact_id()::text").fetchall()[0][0]


def wait(connection: Connection, ticket: str, timeout: str = "60s") -> str:
    """Returns `ok`, or the SQLSTATE and the message."""
    try:
        connection.execute(f"CALL portcullis.wait('{ticket}', '{timeout}')")
    except psycopg.Error as error:
        return f"{error.sqlstate} {error}"
    return "ok"


def table(connection: Connection) -> State:
    columns = "resource, relation, subject, caveat, context, expires_at"
    rows = connection.execute(f"SELECT {columns} FROM portcullis.relationships")
    return {row[:3]: Terms(*row[3:]) for row in rows}


class Node(Dev):
    """A cluster of one node, which keeps its addresses when it is restarted or restored."""

    def __init__(self, stack: ExitStack, backup: Path | None = None) -> None:
        client, peer, web = (f"127.0.0.1:{port}" for port in free_ports(3))
        self.binary, self.folder = str(PORTCULLIS), new_folder()
        self.nodes, self.variables = [{"client": client, "http": web}], {"PORTCULLIS_ENDPOINT": client}
        flags = f"--listen={client} --peer-listen={peer} --http-listen={web} --clock-sync=ignore --node-id=1"
        self.words = [self.binary, "serve", *flags.split(), f"--data-dir={self.folder}/data"]
        self.server = Process(self.folder / "node.log", *self.words)
        stack.callback(self.server.stop)
        if backup:
            self.restore(backup)
        else:
            until("the node", lambda: self.run("cluster init"))

    def restart(self, *flags: str) -> None:
        self.server.stop()
        self.server.words = [*self.words, *flags]
        self.server.start()
        until("the node", lambda: self.run("tenant list"))

    def restore(self, backup: Path) -> None:
        self.server.stop()
        shutil.rmtree(self.folder / "data", ignore_errors=True)
        self.run(f"backup restore {backup} --no-archive --node-id=1 --data-dir={self.folder}/data")
        self.restart()


class Sync(Process):
    """`portcullis sync run`."""

    def __init__(self, log: Path, variables: dict[str, str], *flags: str) -> None:
        self.address = f"127.0.0.1:{free_port()}"
        super().__init__(log, PORTCULLIS, "sync", "run", f"--listen={self.address}", *flags, env=os.environ | variables)

    def get(self, path: str) -> int:
        with request(self.address, path) as response:
            return response.status

    def metric(self, name: str) -> float:
        with request(self.address, "/metrics") as response:
            samples = [line.split() for line in response.read().decode().splitlines() if not line.startswith("#")]
        return float(dict(samples)[f"portcullis_sync_{name}"])


class Case(unittest.TestCase):
    """Neither the application nor the sync process is a superuser, and the application can use only its table."""

    is_newest = False
    maxDiff = None

    def setUp(self) -> None:
        self.stack = self.enterContext(ExitStack())
        self.name, self.server = next(NAMES), postgres(self.is_newest)
        self.log = FOLDER / f"{self.name}.log"
        self.server.sql(f"CREATE DATABASE {self.name} OWNER sync")
        self.stack.callback(self.server.sql, f"DROP DATABASE {self.name} WITH (FORCE)")
        self.port = self.server.port
        self.variables = {
            "PORTCULLIS_TENANT": self.name,
            "PORTCULLIS_SYNC_DATABASE": f"postgresql://sync@127.0.0.1:{self.port}/{self.name}",
            "PORTCULLIS_SYNC_DATABASE_PASSWORD_FILE": str(FOLDER / "password"),
        }

    def create_tenant(self, nodes: Dev | None = None, flags: str = "") -> None:
        self.use(nodes or cluster(1))
        self.cluster.run(f"tenant create {self.name} {flags}")
        self.write_schema(SCHEMA)

    def use(self, nodes: Dev) -> None:
        self.cluster = nodes
        self.variables |= nodes.variables

    def write_schema(self, schema: str) -> None:
        (FOLDER / "schema.zed").write_text(schema)
        self.cli(f"schema write {FOLDER}/schema.zed")

    def init(self) -> None:
        self.sync(INIT)
        self.admit_application()

    def admit_application(self) -> None:
        self.sql("GRANT USAGE ON SCHEMA portcullis TO app")
        self.sql("GRANT SELECT, INSERT, UPDATE, DELETE ON portcullis.relationships TO app")
        self.sql("GRANT SELECT ON portcullis.drift TO app")

    def begin(self, *rows: str) -> Sync:
        """Returns a running process that has written the rows."""
        if not hasattr(self, "cluster"):
            self.create_tenant()
        self.init()
        process = self.start()
        self.apply(*rows)
        return process

    def start(self, *flags: str, **variables: str) -> Sync:
        process = Sync(self.log, self.variables | variables, *flags)
        self.stack.callback(process.stop)
        return process

    def terminate(self, process: Sync) -> None:
        process.child.send_signal(signal.SIGTERM)
        self.assertEqual(process.child.wait(TIMEOUT_S), 0)

    def cli(self, line: str, *more: str) -> str:
        return self.cluster.run(f"--tenant={self.name} {line}", *more)

    def attempt(self, line: str, *more: str, **variables: str) -> subprocess.CompletedProcess[str]:
        environment = os.environ | self.variables | variables
        return attempt(PORTCULLIS, "sync", *line.split(), *more, env=environment, stdin=subprocess.DEVNULL)

    def sync(self, line: str, *more: str, **variables: str) -> str:
        result = self.attempt(line, *more, **variables)
        self.assertEqual(result.returncode, 0, result)
        return result.stdout

    def status(self) -> dict[str, Any]:
        result = self.attempt("status -o json")
        status = json.loads(result.stdout)
        self.assertEqual(result.returncode, 0 if status["state"] == "ok" else 1, result)
        return status

    def becomes(self, **expected: object) -> dict[str, Any]:
        def look() -> dict[str, Any]:
            status = self.status()
            assert status | expected == status, status
            return status

        return until(f"the status {expected}", look)

    def connect(self, user: str = "app") -> Connection:
        address = f"host=127.0.0.1 port={self.port} dbname={self.name} user={user} sslmode=disable gssencmode=disable"
        password = PASSWORD if user == "sync" else "secret"
        return psycopg.connect(address, password=password, autocommit=True, prepare_threshold=None)

    def sql(self, statement: str) -> list[Any]:
        with self.connect("sync") as connection:
            result = connection.execute(statement)
            return result.fetchall() if result.description else []

    def commit(self, *changes: str) -> str:
        with self.connect() as connection, connection.transaction():
            return write(connection, *changes)

    def outcome(self, *changes: str, timeout: str = "60s") -> str:
        with self.connect() as connection:
            return wait(connection, self.commit(*changes), timeout)

    def apply(self, *changes: str) -> None:
        self.assertEqual(self.outcome(*changes), "ok")

    def settle(self) -> None:
        self.becomes(state="ok", queued=0)

    def stored(self) -> list[str]:
        return sorted(self.cli("relationship export").splitlines())

    def assert_stored(self, *rows: str) -> None:
        self.assertEqual(self.stored(), sorted(rows))

    def back_up_cluster(self) -> Path:
        backup = new_folder() / "backup"
        self.cluster.run(f"backup create {backup}")
        return backup

    def back_up_database(self) -> None:
        self.server.tool("pg_basebackup", "--no-sync", "--checkpoint=fast", "-D", self.name)

    def restore_database(self) -> None:
        """Like a disk snapshot, this keeps the server's identifier and timeline, so only the data shows the restore."""
        self.server.process.stop()
        shutil.rmtree(self.server.home / "data")
        (self.server.home / self.name).rename(self.server.home / "data")
        self.server.process.start()
        self.server.wait()

    def psql(self, script: str, user: str) -> None:
        variables = {"PGDATABASE": self.name, "PGPASSWORD": PASSWORD if user == "sync" else "secret"}
        environment = os.environ | self.server.environment | variables
        run(*self.server.psql(user), "--single-transaction", "--file=-", input=script, env=environment)
