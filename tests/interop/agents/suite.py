"""Runs the guide to AI agents with FastMCP, Envoy and three secured nodes. Usage: suite.py PORTCULLIS [TEST…]

The guide's MCP server and Envoy fail over between nodes, which could hide one node's stale answer. Each node therefore
has another pair that asks only that node. Agents also call those servers directly, so that Envoy hides nothing either.
"""

import asyncio
import itertools
import json
import os
import re
import socket
import ssl
import sys
import tempfile
import textwrap
import time
import unittest
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from datetime import datetime
from functools import cache
from pathlib import Path
from typing import Any

import httpx2
import issuer
from cluster import Partitionable
from fastmcp import Client
from fastmcp.client.auth import OAuth
from fastmcp.client.transports import StreamableHttpTransport
from joserfc.jwk import RSAKey
from local import (
    TIMEOUT_S,
    Dev,
    free_ports,
    replaced,
    run_script,
    shell_blocks,
    start,
    until,
)
from mcp import MCPError
from mcp.shared.auth import AuthorizationCodeResult

PORTCULLIS = Path(sys.argv[1]).resolve()
ROOT = Path(__file__).resolve().parents[3]
PAGE = "docs/integrate/agents.md"
GUIDE = (ROOT / PAGE).read_text()
PREPARE, START_CLUSTER, DEFINE, ENTITLE, CONNECT, START_SERVERS = shell_blocks(PAGE)
PATH = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
NUMBERS = itertools.count()

ALLOWED = "deployed"
DENIED = "`deploy` is not allowed: there is no task for it, or it is locked"
UNAVAILABLE = "authorization is unavailable: try again"


@dataclass(frozen=True)
class Endpoint:
    port: int
    is_envoy: bool
    # The only node that it asks, or None if it fails over.
    node: int | None


class Deployment:
    """Runs the guide's `sh` blocks with free ports."""

    def __init__(self, stack, can_partition):
        home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (home / "examples").symlink_to(ROOT / "examples")
        install = "python3 -m venv venv && venv/bin/pip install --quiet -r requirements.txt"
        run_script(replaced(PREPARE, {install: f"ln -s '{sys.prefix}' venv"}), home, {})
        self.folder = home / "agents"
        self.key = RSAKey.import_key((self.folder / "issuer.key").read_text())
        assignments, flags = START_CLUSTER.split(" portcullis dev ")
        settings = dict(word.split("=") for word in assignments.split())
        if can_partition:
            self.cluster = Partitionable(stack, str(PORTCULLIS), self.folder, **settings)
        else:
            self.cluster = Dev(stack, str(PORTCULLIS), self.folder, *flags.split(), **settings)
        self.shell(DEFINE + ENTITLE + CONNECT)
        self.endpoints = []
        self.gateway = self.start_servers(stack, None)

    def start_servers(self, stack, only):
        """Starts an MCP server and its Envoy, and returns Envoy's endpoint."""
        server, envoy = free_ports(2)
        nodes = [only] if only else self.cluster.nodes
        ports = {"8000": server, "8080": envoy}
        for port, node in zip(["8620", "8630", "8640"], itertools.cycle(nodes)):
            ports[port] = node["client"].rpartition(":")[2]
        text = (self.folder / "gateway.yaml").read_text()
        text = re.sub(r"(?<=port_value: )\d+", lambda found: str(ports[found[0]]), text)
        if only:
            text = replaced(text, {"num_retries: 2": "num_retries: 0"})
        (self.folder / f"{envoy}.yaml").write_text(text)
        changes = {
            "--port 8000": f"--port {server}",
            "127.0.0.1:8080": f"127.0.0.1:{envoy}",
            "127.0.0.1:{8622,8632,8642}": " ".join(node["http"] for node in nodes),
            "gateway.yaml": f"{envoy}.yaml --concurrency 1 --disable-hot-restart",
        }
        for port, line in zip([server, envoy], replaced(START_SERVERS, changes).splitlines(), strict=True):
            words = line.partition(" &>")[0].split()
            start(stack, self.folder / f"{port}.log", *words, PATH=PATH, **self.cluster.variables)
            until(line, lambda port=port: socket.create_connection(("127.0.0.1", port)).close() is None)
            self.endpoints.append(Endpoint(port, port == envoy, only and only["id"]))
        return self.endpoints[-1]

    def shell(self, script, **variables):
        variables = self.cluster.variables | {"PATH": f"{self.folder}/bin:{PATH}", "COLUMNS": "200"} | variables
        return run_script(f"exec 2>&1\n{script}", self.folder, {"portcullis": PORTCULLIS}, **variables)

    def run_with(self, token, line):
        """Returns the output of a command that presents a token, even if it fails."""
        script = f"unset PORTCULLIS_API_KEY_FILE; portcullis --timeout=60s {line} || true"
        return self.shell(script, PORTCULLIS_API_KEY=token)

    @contextmanager
    def partition(self, cut):
        self.cluster.cut_off(cut)
        try:
            yield
        finally:
            self.cluster.cut_off(None)
            self.cluster.leader()


@cache
def shared_deployment():
    with ExitStack() as stack:
        site = Deployment(stack, can_partition=True)
        for node in site.cluster.nodes:
            site.start_servers(stack, node)
        unittest.addModuleCleanup(stack.pop_all().close)
    return site


class Session:
    """An MCP client that stays connected, as an agent does while it is being stopped."""

    def __init__(self, endpoint, token):
        self.status = None

        async def record(response):
            self.status = response.status_code

        def http(**options):
            # The URL has no TLS, and loading the system's CAs for each client is slow.
            no_cas = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            return httpx2.AsyncClient(**options, verify=no_cas, trust_env=False, event_hooks={"response": [record]})

        url = f"http://127.0.0.1:{endpoint.port}/mcp"
        self.client = Client(StreamableHttpTransport(url, auth=token, httpx_client_factory=http), timeout=TIMEOUT_S)

    async def call(self, tool, arguments):
        """Returns the text of the result or of the tool's error, or else the HTTP status."""
        try:
            return (await self.client.call_tool_mcp(tool, arguments)).content[0].text
        except MCPError:
            return self.status


class Case(unittest.TestCase):
    maxDiff = None

    @classmethod
    def setUpClass(cls):
        cls.site = shared_deployment()

    def setUp(self):
        self.admin = self.site.cluster.run
        self.loop = self.enterContext(asyncio.Runner())

    def new_user(self):
        user = f"u{next(NUMBERS)}"
        objects = ["mcp_server:tools", "agent:coder", "tool:search", "tool:deploy"]
        self.admin("relationship create", *(f"{name}#user@user:{user}" for name in objects))
        return user

    def token(self, *claims):
        return issuer.token(self.site.key, *claims)

    def new_task(self, user, tool="deploy", seconds=600):
        task = f"task-{next(NUMBERS)}"
        line = f"request create coder --scope agent_tool:coder/{tool} --for {seconds}s --id {task}"
        self.assertIn(f"{task} APPROVED", self.site.run_with(self.token(user, "portcullis"), line))
        return task

    def connect(self, user, agent="coder"):
        """Returns a session at each endpoint."""
        token = self.token(user, "tools", agent)
        sessions = {endpoint: Session(endpoint, token) for endpoint in self.site.endpoints}
        for session in sessions.values():
            self.loop.run(session.client.__aenter__())
            self.addCleanup(self.loop.run, session.client.close())
        return sessions

    def call(self, sessions, tool="deploy", **arguments):
        """Calls all endpoints at once, so that waiting for one gives no other the time to catch up."""

        async def call_all():
            return await asyncio.gather(*(session.call(tool, arguments) for session in sessions.values()))

        return dict(zip(sessions, self.loop.run(call_all()), strict=True))

    def expect(self, sessions, at_server, at_envoy=None, cut=None):
        def expected(endpoint):
            if cut and endpoint.node == cut:
                return 503 if endpoint.is_envoy else UNAVAILABLE
            return at_envoy if at_envoy and endpoint.is_envoy else at_server

        self.assertEqual(self.call(sessions), {endpoint: expected(endpoint) for endpoint in sessions})

    def expect_tools(self, sessions, names):
        for endpoint, session in sessions.items():
            self.assertEqual([tool.name for tool in self.loop.run(session.client.list_tools())], names, endpoint)


class Guide(unittest.TestCase):
    def test_the_commands_of_the_guide_work(self):
        site = Deployment(self.enterContext(ExitStack()), can_partition=False)
        blocks = "".join(re.findall(r"```console\n(.*?)```", GUIDE, re.DOTALL))
        steps = re.findall(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", blocks, re.MULTILINE)
        self.assertEqual(len(steps), GUIDE.count("\n$ "))
        for command, expected in steps:
            with self.subTest(command):
                if "fastmcp" in command:
                    command = replaced(command, {":8080/": f":{site.gateway.port}/"})
                printed = site.shell(f"! {command}" if expected.startswith(("DENY", "Error")) else command)
                pattern = ".*".join(map(re.escape, " ".join(expected.split()).split("…")))
                self.assertTrue(re.fullmatch(pattern, " ".join(printed.split())), printed)
        self.assertIn("agent:coder", site.shell("PORTCULLIS_API_KEY_FILE=coder-at-api.jwt portcullis whoami"))

    def test_the_guide_quotes_the_example(self):
        for language, name in [("python", "server.py"), ("zed", "schema.zed"), ("toml", "users.toml")]:
            source = (ROOT / "examples/agents" / name).read_text()
            blocks = re.findall(rf"```{language}\n(.*?)```", GUIDE, re.DOTALL)
            self.assertTrue(blocks, language)
            for block in blocks:
                self.assertTrue(any(textwrap.indent(block, " " * width) in source for width in (0, 4, 8)), block)


class SignIn(OAuth):
    """FastMCP's OAuth client, with a user who consents at once in place of a browser."""

    async def redirect_handler(self, authorization_url: str) -> None:
        self.page = httpx2.URL(authorization_url)

    async def callback_handler(self) -> AuthorizationCodeResult:
        return AuthorizationCodeResult(code="consent", state=self.page.params["state"])


class Discovery(Case):
    ISSUER = "https://login.example.org"

    def test_a_client_that_knows_only_the_url_signs_in(self) -> None:
        user = self.new_user()
        self.new_task(user)
        answers = {
            f"{self.ISSUER}/.well-known/oauth-authorization-server": {
                "issuer": self.ISSUER,
                "authorization_endpoint": f"{self.ISSUER}/authorize",
                "token_endpoint": f"{self.ISSUER}/token",
                "response_types_supported": ["code"],
                "code_challenge_methods_supported": ["S256"],
            },
            f"{self.ISSUER}/token": {"access_token": self.token(user, "tools", "coder"), "token_type": "Bearer"},
        }

        def http(**options: Any) -> httpx2.AsyncClient:
            # Only requests to loopback leave the process.
            provider = httpx2.MockTransport(lambda request: httpx2.Response(200, json=answers[str(request.url)]))
            mounts = {"http://127.0.0.1": httpx2.AsyncHTTPTransport()}
            return httpx2.AsyncClient(**options, transport=provider, mounts=mounts, trust_env=False)

        async def deploy() -> str:
            async with Client(StreamableHttpTransport(url, auth=auth, httpx_client_factory=http)) as client:
                return (await client.call_tool_mcp("deploy", {})).content[0].text

        url = f"http://127.0.0.1:{self.site.gateway.port}/mcp"
        auth = SignIn(url, client_id="coder", httpx_client_factory=http)
        self.assertEqual(self.loop.run(deploy()), ALLOWED)
        self.assertEqual(auth.page.params["resource"], url)

    def test_only_the_metadata_is_public(self) -> None:
        origin, path = f"http://127.0.0.1:{self.site.gateway.port}", "/.well-known/oauth-protected-resource/mcp"
        http = self.enterContext(httpx2.Client(base_url=origin, trust_env=False))
        metadata = http.get(path).raise_for_status().json()
        self.assertEqual((metadata["resource"], metadata["authorization_servers"]), (f"{origin}/mcp", [self.ISSUER]))
        for method, other in [("POST", "/mcp"), ("GET", "/mcp"), ("POST", path), ("GET", f"{path}/more")]:
            self.assertEqual(http.request(method, other).status_code, 401, (method, other))


class Limits(Case):
    def test_a_second_user_gains_nothing_from_the_first_one_s_task(self):
        first, second = self.new_user(), self.new_user()
        for_first, for_second = self.connect(first), self.connect(second)
        self.new_task(first)
        self.expect(for_first, ALLOWED)
        self.expect_tools(for_first, ["deploy"])
        self.expect(for_second, DENIED)
        self.expect_tools(for_second, [])
        self.new_task(second)
        self.admin(f"offboard user:{first} --reason left")
        self.expect(for_second, ALLOWED)

    def test_a_task_is_for_one_agent(self):
        user = self.new_user()
        links = ["agent_tool:other/deploy#agent@agent:other", "agent_tool:other/deploy#tool@tool:deploy"]
        self.admin(f"relationship create agent:other#user@user:{user}", *links)
        self.new_task(user)
        self.expect(self.connect(user, "other"), DENIED)
        self.expect(self.connect(user, None), "the token lacks `sub` or `act.sub`: use a delegated token")

    def test_a_task_gives_no_more_than_the_user_has(self):
        for name, at_envoy in [("tool:deploy", DENIED), ("agent:coder", 403)]:
            user = self.new_user()
            sessions = self.connect(user)
            self.new_task(user)
            self.expect(sessions, ALLOWED)
            self.admin(f"relationship delete {name}#user@user:{user}")
            self.expect(sessions, DENIED, at_envoy)

    def test_a_search_returns_what_the_user_may_view_now(self):
        user = self.new_user()
        sessions = self.connect(user)
        self.new_task(user, "search")
        for verb, found in [("create", "salaries: The plan is to raise pay by 3%."), ("delete", "")]:
            self.admin(f"relationship {verb} document:salaries#viewer@user:{user}")
            self.assertEqual(set(self.call(sessions, "search", query="plan").values()), {found})

    def test_only_the_user_starts_a_task_and_only_for_one_tool(self):
        user = self.new_user()
        own, delegated = self.token(user, "portcullis"), self.token(user, "portcullis", "coder")
        request = "request create coder --scope agent_tool:coder/deploy"
        no_access = "`agent:coder` has no access"
        unmet = "the condition of entitlement `coder` is not met"
        for token, line, reason in [
            (self.token(user, "tools", "coder"), request, "audience `tools`"),
            (delegated, request, no_access),
            (delegated, f"{request} --beneficiary user:{user}", "only for the agent"),
            (delegated, f"renew {self.new_task(user, 'search', 300)} --for 8m", no_access),
            (self.token("bob", "portcullis"), f"{request} --beneficiary user:{user}", unmet),
            (own, "request create coder", unmet),
            (own, f"{request} --for 11m", "at most 10m"),
        ]:
            with self.subTest(line):
                self.assertIn(reason, self.site.run_with(token, line))
        self.expect(self.connect(user), DENIED)

    def test_only_envoy_applies_locks_in_system(self):
        user = self.new_user()
        sessions = self.connect(user)
        self.new_task(user)
        self.admin("--tenant system lock add agent:coder --id everywhere --reason test")
        self.addCleanup(self.admin, "--tenant system lock remove everywhere --reason tested")
        self.expect(sessions, ALLOWED, 403)

    def test_the_mapping_for_mcp_gateways_needs_a_task(self):
        alias, user = "permission tools_call = call", self.new_user()
        self.assertIn(alias, GUIDE)
        self.site.shell(f"sed '/= granted/a {alias}' schema.zed > mapped.zed; portcullis schema write mapped.zed")
        url = f"https://{self.site.cluster.nodes[0]['http']}/access/v1/evaluation"
        request = {
            "headers": {"Authorization": f"Bearer {self.site.cluster.key('service:gateway')}"},
            "verify": ssl.create_default_context(cafile=self.site.cluster.variables["PORTCULLIS_CA_FILE"]),
            "json": {
                "subject": {"type": "user", "id": user},
                "action": {"name": "tools/call"},
                "resource": {"type": "agent_tool", "id": "coder/deploy"},
            },
        }
        self.assertFalse(httpx2.post(url, trust_env=False, **request).json()["decision"])
        self.new_task(user)
        self.assertTrue(httpx2.post(url, trust_env=False, **request).json()["decision"])


class Stopping(Case):
    def node_to_cut(self, cuts_leader):
        return None

    def setUp(self):
        super().setUp()
        self.user = self.new_user()
        self.sessions = self.connect(self.user)

    def stops(self, command, at_envoy, cuts_leader=False):
        """Runs a command from the guide's table, and expects the very next calls to be refused."""
        self.assertIn(f"| `{command}` |", GUIDE)
        line = command.replace("alice", self.user).replace("research", self.new_task(self.user))
        if line.startswith("lock"):
            line += f" --id {self.user}"
            self.addCleanup(self.admin, f"lock remove {self.user} --reason tested")
        cut = self.node_to_cut(cuts_leader)
        self.expect(self.sessions, ALLOWED)
        with self.site.partition(cut):
            self.admin(f"{line} --reason test")
            self.expect(self.sessions, DENIED, at_envoy, cut)
        self.expect(self.sessions, DENIED, at_envoy)

    def test_revoking_the_task(self):
        self.stops("revoke research", DENIED, cuts_leader=True)

    def test_locking_the_user(self):
        self.stops("lock add user:alice", 403)

    def test_locking_the_agent(self):
        self.stops("lock add agent:coder", 403, cuts_leader=True)

    def test_locking_the_tool(self):
        self.stops("lock add tool:deploy", DENIED)

    def test_offboarding_the_user(self):
        self.stops("offboard user:alice", 401)

    def test_the_task_s_expiry(self):
        self.admin("entitlement edit coder --min 1s")
        # The shortest task ends within the read lease of the node that is cut off. A slow machine needs a longer one.
        for seconds in (3, 6, 12, 24, 48):
            cut = self.node_to_cut(cuts_leader=False)
            grant = json.loads(self.admin(f"grants get {self.new_task(self.user, seconds=seconds)} -o json"))
            end = datetime.fromisoformat(grant["end"]).timestamp()
            was_allowed = set(self.call(self.sessions).values()) == {ALLOWED}
            with self.site.partition(cut):
                was_cut_in_time = time.time() < end - 1
                until("the task's end", lambda end=end: time.time() > end)
                # No write was awaited, so the lease may remain, and the other nodes may be waiting for its end.
                refusals = {DENIED, UNAVAILABLE, 503} if cut else {DENIED}
                self.assertLessEqual(set(self.call(self.sessions).values()), refusals)
            self.expect(self.sessions, DENIED)
            if was_allowed and was_cut_in_time:
                return
        self.fail("no task was usable before its end")


class StoppingDuringAPartition(Stopping):
    def node_to_cut(self, cuts_leader):
        leader = self.site.cluster.leader()
        return leader if cuts_leader else leader % 3 + 1


if __name__ == "__main__":
    unittest.main(argv=[sys.argv[0], *sys.argv[2:]], verbosity=2)
