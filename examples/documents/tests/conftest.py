import os
import shutil
import signal
import subprocess
import tempfile
import time
import uuid
from pathlib import Path

import psycopg
import pytest
from documents.app import connect, create_app
from documents.tables import Change
from fastapi.testclient import TestClient
from sqlalchemy import func, select

EXAMPLE = Path(__file__).parents[1]
WAIT_MAX_S = 120


def until(condition):
    deadline = time.monotonic() + WAIT_MAX_S
    while not (result := condition()):
        assert time.monotonic() < deadline, "the condition did not come true"
        time.sleep(0.05)
    return result


def cli(node, tenant, *words, **options):
    flags = ["--endpoint", node.endpoint, "--tenant", tenant, "--timeout", f"{WAIT_MAX_S}s"]
    subprocess.run([os.environ["PORTCULLIS_BIN"], *flags, *words], check=True, **options)


class Postgres:
    def __init__(self, programs, home):
        self.programs, self.home = programs, home

    def is_ready(self):
        command = [self.programs / "pg_isready", "-q", "-h", self.home, "-U", "postgres"]
        return subprocess.run(command, check=False).returncode == 0

    def create_database(self):
        name = f"test_{uuid.uuid4().hex}"
        with psycopg.connect(host=self.home, user="postgres", autocommit=True) as connection:
            connection.execute(f"CREATE DATABASE {name}")
        return f"postgresql+psycopg://postgres@/{name}?host={self.home}"


class Api:
    """Calls one instance of the application. Its background worker does not run, so a test decides when to `sweep`."""

    def __init__(self, engine, client):
        app = create_app(engine, client)
        self.http, self.engine, self.sweep = TestClient(app), engine, app.state.services.outbox.sweep

    def __call__(self, user, method, path, json=None, **query):
        return self.http.request(method, path, json=json, params=query, headers={"x-user": user} if user else {})

    def status(self, *arguments, **query):
        return self(*arguments, **query).status_code

    def create(self, user, kind, title="Untitled", folder=""):
        """Returns the new item's path."""
        response = self(user, "POST", f"{folder}/{kind}s", {"title": title})
        assert response.status_code == 201, response.text
        return f"/{kind}s/{response.json()['id']}"

    def share(self, path, name, relation="viewer", type="user", by="alice"):
        return self.status(by, "PUT", f"{path}/shares/{relation}", type=type, name=name)

    def unshare(self, path, name, relation="viewer", type="user", by="alice"):
        return self.status(by, "DELETE", f"{path}/shares/{relation}", type=type, name=name)

    def move(self, path, folder, by="alice"):
        return self.status(by, "PUT", f"{path}/folder/{folder.rpartition('/')[2]}")

    def pending(self):
        with self.engine.connect() as connection:
            return connection.scalar(select(func.count(Change.id)))


def ref(path):
    return path[1:].replace("s/", ":")


@pytest.fixture(scope="session")
def postgres():
    initdb = shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
    assert initdb, "PostgreSQL is not installed: install its server, or put `initdb` on the PATH"
    with tempfile.TemporaryDirectory() as home, pytest.MonkeyPatch.context() as patch:
        # The variables may describe a real server.
        for name in [name for name in os.environ if name.startswith("PG")]:
            patch.delenv(name)
        server, options = Postgres(Path(initdb).resolve().parent, home), {"cwd": home}
        # PostgreSQL refuses to run as root.
        if os.geteuid() == 0:
            shutil.chown(home, "nobody")
            options["user"] = "nobody"
        flags = ["--no-sync", "--encoding=UTF8", "--no-locale", "--username=postgres", "--auth=trust"]
        subprocess.run([initdb, *flags, "data"], check=True, **options)
        command = [server.programs / "postgres", "-D", "data", "-F", "-h", "", "-k", home]
        with subprocess.Popen(command, **options) as process:
            try:
                until(server.is_ready)
                yield server
            finally:
                process.send_signal(signal.SIGINT)


@pytest.fixture
def engine(postgres):
    engine = connect(postgres.create_database())
    yield engine
    engine.dispose()


@pytest.fixture
def api(engine, portcullis, portcullis_node, portcullis_tenant):
    cli(portcullis_node, portcullis_tenant, "apply", "-f", EXAMPLE / "authorization")
    return Api(engine, portcullis)


@pytest.fixture
def folder(api):
    return api.create("alice", "folder")


@pytest.fixture
def document(api, folder):
    return api.create("alice", "document", folder=folder)
