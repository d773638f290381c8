"""Runs the configurations in examples/gateways with real proxies, a backend and a secured cluster.

Usage: proxies.py PORTCULLIS TOOLS [TEST…]

TOOLS is the folder that `cargo xtask interop proxies` installs. Only ports, paths and the key are replaced in the examples.
"""

import base64
import contextlib
import http.client
import http.server
import json
import os
import re
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
import unittest
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import ClassVar

from local import Dev

PORTCULLIS, TOOLS = (Path(argument).resolve() for argument in sys.argv[1:3])
EXAMPLES = Path(__file__).resolve().parents[2] / "examples/gateways"
TIMEOUT_S = 120
NODES = 3
STACK = contextlib.ExitStack()
FOLDER = Path(STACK.enter_context(tempfile.TemporaryDirectory()))
ENVIRONMENT = {"HOME": str(FOLDER), "PATH": os.environ["PATH"]}
# The ports of the examples, and those that replace them.
PORTS = {}
KEYS = {}
NODE_PROCESSES = {}
# The requests that reached the backend.
SEEN = []


def free_port():
    while True:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            if (port := listener.getsockname()[1]) not in PORTS.values():
                return port


def until(what, look):
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        with contextlib.suppress(OSError):
            if seen := look():
                return seen
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.2)


def run(*command, data=None):
    done = subprocess.run(command, cwd=FOLDER, env=ENVIRONMENT, input=data, capture_output=True, timeout=TIMEOUT_S, check=False)
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


def portcullis(line):
    return run(PORTCULLIS, "--timeout=60s", *line.split()).decode().strip()


def start(stack, name, *command):
    log = stack.enter_context((FOLDER / f"{name}.log").open("a"))
    process = subprocess.Popen(command, cwd=FOLDER, env=ENVIRONMENT, stdout=log, stderr=log, start_new_session=True)

    def stop():
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()

    stack.callback(stop)
    return process


def encode(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def token(user, audience="documents", groups=()):
    now = int(time.time())
    claims = {"iss": "https://login.example.org", "aud": audience, "sub": user, "groups": list(groups)}
    parts = ({"alg": "RS256", "kid": "one"}, {**claims, "iat": now - 60, "exp": now + 3600})
    signed = ".".join(encode(json.dumps(part).encode()) for part in parts)
    signature = run("openssl", "dgst", "-sha256", "-sign", "issuer.key", data=signed.encode())
    return ("Authorization", f"Bearer {signed}.{encode(signature)}")


def certificate(name, authority=None):
    command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2"]
    command += ["-subj", f"/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.crt"]
    if authority:
        command += ["-CA", f"{authority}.crt", "-CAkey", f"{authority}.key", "-addext", "basicConstraints=critical,CA:FALSE"]
    run(*command)


class Backend(http.server.BaseHTTPRequestHandler):
    def answer(self):
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        SEEN.append({"path": self.path, "headers": self.headers, "body": body})
        self.send_response(200)
        self.send_header("content-length", "0")
        self.end_headers()

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = do_OPTIONS = answer

    def log_message(self, *_):
        pass


def write_trust():
    run("openssl", "genrsa", "-out", "issuer.key", "2048")
    modulus = run("openssl", "rsa", "-in", "issuer.key", "-noout", "-modulus").decode().strip().split("=")[1]
    key = {"kty": "RSA", "kid": "one", "e": "AQAB", "n": encode(bytes.fromhex(modulus))}
    (FOLDER / "keys.json").write_text(json.dumps({"keys": [key]}))
    for name, authority in [("services", None), ("gateway", "services"), ("people", None), ("alice", "people"), ("bob", "people")]:
        certificate(name, authority)
    certificate("front")
    rule = "client-ca-file = '{0}.crt'\n[[certificates]]\ncommon-name = '*'\nsubject = '{1}:{{1}}'\n"
    (FOLDER / "callers.toml").write_text(rule.format("services", "service"))
    issuer = (EXAMPLES / "users.toml").read_text() + "jwks-file = 'keys.json'\n"
    (FOLDER / "users.toml").write_text(rule.format("people", "user") + issuer)
    (FOLDER / "keyless.toml").write_text(issuer.replace("keys.json", "empty.json"))
    (FOLDER / "empty.json").write_text("")


def start_node(node, *flags, trust=("--callers-file=callers.toml", "--gateway-users-file=users.toml"), is_reachable=True):
    client, peer, web = (f"127.0.0.1:{PORTS[8610 + 10 * node + offset]}" for offset in range(3))
    command = [PORTCULLIS, "serve", f"--node-id={node}", f"--data-dir=node-{node}", "--tls", "--tls-name=localhost"]
    command += ["--advertise-peer", peer, "--peer-listen", peer if is_reachable else f"127.0.0.1:{free_port()}"]
    command += ["--listen", client, "--http-listen", web, "--max-clock-error-ms=250"]
    command += [*trust, *flags]
    NODE_PROCESSES[node] = start(STACK, f"node-{node}", *command)


def is_ready(node):
    context = ssl.create_default_context(cafile=FOLDER / "ca.crt")
    with contextlib.closing(http.client.HTTPSConnection("127.0.0.1", PORTS[8612 + 10 * node], context=context)) as connection:
        connection.request("GET", "/readyz")
        return connection.getresponse().status == 200


def kill_node(node: int) -> None:
    NODE_PROCESSES[node].kill()
    NODE_PROCESSES[node].wait()


@contextlib.contextmanager
def failing(node: int, fault: str) -> Iterator[None]:
    """Makes one node fail, and repairs it afterwards."""
    if fault == "hung":
        NODE_PROCESSES[node].send_signal(signal.SIGSTOP)
    else:
        kill_node(node)
    if fault in ("503", "500"):
        start_node(node, trust=("--callers-file=callers.toml", "--gateway-users-file=keyless.toml") if fault == "503" else ())
        until("the faulty node", lambda: is_ready(node))
    if fault == "cut off":
        start_node(node, is_reachable=False)
        until("the faulty node", lambda: is_ready(node) is not None)
        # The node misses this write.
        portcullis("--tenant evil grant user:eve viewer document:plan")
    try:
        yield
    finally:
        kill_node(node)
        start_node(node)
        until("the repaired node", lambda: is_ready(node))


def setUpModule():
    unittest.addModuleCleanup(STACK.close)
    for port in [8000, 8080, *(8610 + 10 * node + offset for node in range(1, NODES + 1) for offset in range(3))]:
        PORTS[port] = free_port()
    # A port that refuses connections.
    closed = STACK.enter_context(socket.socket())
    closed.bind(("127.0.0.1", 0))
    PORTS[8999] = closed.getsockname()[1]
    backend = STACK.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", PORTS[8000]), Backend))
    threading.Thread(target=backend.serve_forever).start()
    STACK.callback(backend.shutdown)
    write_trust()
    start_node(1)
    authority = FOLDER / "node-1/tls/ca.crt"
    until("the cluster's CA", lambda: authority.read_text().endswith("-----END CERTIFICATE-----\n"))
    (FOLDER / "ca.crt").write_text(authority.read_text())
    first = f"127.0.0.1:{PORTS[8620]}"
    ENVIRONMENT.update(PORTCULLIS_ENDPOINT=first, PORTCULLIS_CA_FILE="ca.crt")
    ENVIRONMENT["PORTCULLIS_API_KEY"] = re.search(r"pcl_\w+", portcullis("cluster init --admin user:root"))[0]
    for node in range(2, NODES + 1):
        (FOLDER / f"{node}.token").write_text(portcullis("cluster join-token create"))
        start_node(node, f"--join={first}", f"--join-token-file={node}.token")
        until(f"node {node}", lambda node=node: is_ready(node))
        portcullis(f"cluster promote {node}")
    (FOLDER / "open.toml").write_text("[[routes]]\nid='all'\npath='/{*rest}'\npermission='view'\nresource='document:plan'\n")
    (FOLDER / "schema").write_text("definition user {}")
    # Eve administers a tenant of her own, in which everybody may do everything, and the gateway may ask there too.
    for line in [
        "tenant create acme",
        "tenant create evil",
        "--tenant system grant service:gateway reader tenant:system",
        "--tenant system grant user:eve admin tenant:evil",
        f"--tenant acme route apply {EXAMPLES / 'routes.toml'}",
        "--tenant acme role create viewer --permission document#view",
        "--tenant acme role create editor --permission document#edit site#administer",
        "--tenant acme grant user:alice viewer document:plan",
        "--tenant acme grant user:alice viewer document:Q3%20plan",
        "--tenant acme grant group:writers#member editor document:plan",
        "tenant create typed",
        "--tenant typed schema write schema",
        "--tenant typed route set assets --path /assets/{*rest} --permission @public",
        "--tenant typed route set bad --path /bad --permission fly --resource user:alice",
        "--tenant evil route apply open.toml",
        "--tenant evil role create viewer --permission document#view",
        "--tenant evil grant user:* viewer document:plan",
    ]:
        portcullis(line)
    KEYS["gateway"] = portcullis("key create service:gateway")
    KEYS["eve"] = portcullis("key create user:eve --default-tenant evil")


class Cases:
    """What every proxy must do. A subclass names its example and how to start it."""

    # The edits that make the example identify users by their certificates.
    with_certificates = ()
    # Whether the proxy resolves dot segments and empty segments before it asks.
    normalizes = False

    @classmethod
    def setUpClass(cls):
        cls.port = cls.launch(cls.enterClassContext(contextlib.ExitStack()))

    @classmethod
    def launch(cls, stack, edits=()):
        text = (EXAMPLES / cls.example).read_text()
        for old, new in edits:
            assert old in text, old
            text = text.replace(old, new)
        port = PORTS[8080] = free_port()
        PORTS[8081] = free_port()
        text = re.sub(r"\b8\d{3}\b", lambda found: str(PORTS[int(found[0])]), text).replace("/etc/gateway", str(FOLDER))
        ENVIRONMENT["GATEWAY_KEY"] = KEYS["gateway"]
        file = FOLDER / f"{port}-{cls.example}"
        file.write_text(cls.adapt(text.replace("Bearer GATEWAY_KEY", f"Bearer {KEYS['gateway']}")))
        process = start(stack, file.name, *cls.command(file, port))

        def answers():
            assert process.poll() is None, (FOLDER / f"{file.name}.log").read_text()
            user = "alice" if edits is cls.with_certificates else None
            return cls.send_to(port, "GET", "/documents/plan", user=user).status != 404

        until(cls.example, answers)
        return port

    @staticmethod
    def adapt(text):
        return text

    @staticmethod
    def send_to(port, method, path, *headers, body=b"", user=None):
        """Sends the path and the headers as they are. With `user`, uses TLS with that user's certificate, if it has one."""
        if user is None:
            connection = http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)
        else:
            context = ssl.create_default_context(cafile=FOLDER / "front.crt")
            context.check_hostname = False
            if user:
                context.load_cert_chain(FOLDER / f"{user}.crt", FOLDER / f"{user}.key")
            connection = http.client.HTTPSConnection("127.0.0.1", port, timeout=TIMEOUT_S, context=context)
        with contextlib.closing(connection):
            connection.putrequest(method, path, skip_host=any(name == "Host" for name, _ in headers))
            for name, value in (*headers, ("Content-Length", str(len(body)))):
                connection.putheader(name, value)
            connection.endheaders(body)
            response = connection.getresponse()
            response.text = response.read().decode()
            return response

    def allowed(self, *request, port=None, **options):
        """Returns the request as the backend saw it."""
        SEEN.clear()
        response = self.send_to(port or self.port, *request, **options)
        self.assertEqual((response.status, len(SEEN)), (200, 1), f"{request}: {response.text}")
        return SEEN[0]

    def refused(self, statuses, *request, port=None, **options):
        SEEN.clear()
        response = self.send_to(port or self.port, *request, **options)
        self.assertEqual(SEEN, [], request)
        self.assertIn(response.status, statuses, f"{request}: {response.text}")
        return response

    def test_rules_map_requests_to_permissions(self):
        alice, writer = token("alice"), token("will", groups=["writers", "Domain Users"])
        seen = self.allowed("GET", "/documents/plan?tenant=evil&x=/../", alice, ("Origin", "https://app.example.org"))
        self.assertEqual(seen["path"], "/documents/plan?tenant=evil&x=/../")
        self.assertEqual(seen["headers"].get_all("Portcullis-Subject"), ["user:alice"])
        self.assertNotIn(KEYS["gateway"], str(seen["headers"]))
        self.allowed("HEAD", "/documents/Q3%20plan", alice)
        self.assertEqual(self.allowed("PUT", "/documents/plan", writer, body=b"text")["body"], b"text")
        self.refused([403], "PUT", "/documents/plan", alice, body=b"text")
        self.refused([403], "GET", "/documents/other", alice)
        self.refused([403], "GET", "/unrouted", alice)
        self.refused([403], "GET", "/documents/plan", alice, ("Host", "Admin.example.org:80"))

    def test_a_user_needs_a_token_for_the_application(self):
        key, forged = ("Authorization", f"Bearer {ENVIRONMENT['PORTCULLIS_API_KEY']}"), ("Authorization", token("alice")[1][:-8])
        for headers in [(), (key,), (forged,), (token("alice", audience="other"),)]:
            self.assertEqual(self.refused([401], "GET", "/documents/plan", *headers).getheader("WWW-Authenticate"), "Bearer")
        self.refused([400, 401], "GET", "/documents/plan", token("alice"), token("eve"))

    def test_a_user_chooses_neither_tenant_nor_subject_nor_convention(self):
        chosen = [("portcullis-tenant", "evil"), ("portcullis-as", "user:alice"), ("Portcullis-Subject", "user:root")]
        chosen += [("Portcullis-Gateway-Authorization", f"Bearer {KEYS['eve']}"), ("portcullis-credential", "certificate")]
        for family in ("Original", "Forwarded"):
            chosen += [(f"X-{family}-Uri", "/documents/plan"), (f"X-{family}-Method", "GET"), (f"X-{family}-Host", "other")]
        alice, eve = token("alice"), token("eve")
        self.refused([403], "GET", "/documents/plan", eve, *chosen)
        self.refused([403], "GET", "/documents/other", alice, *chosen)
        self.refused([403], "DELETE", "/documents/plan", alice, *chosen)
        self.refused([403], "GET", "/documents/plan", alice, ("Host", "admin.example.org"), *chosen)
        seen = self.allowed("GET", "/documents/plan", alice, *chosen)
        self.assertEqual(seen["headers"].get_all("Portcullis-Subject"), ["user:alice"])
        self.refused([403], "GET", "/documents/plan", alice, ("X-HTTP-Method-Override", "DELETE"))
        self.refused([403], "GET", "/documents/plan", alice, ("X-Original-URL", "/documents/other"))
        for header in [("Portcullis_Subject", "user:root"), ("X_HTTP_Method_Override", "DELETE")]:
            if self.example == "nginx.conf" or (self.example, header[0]) == ("envoy.yaml", "Portcullis_Subject"):
                self.assertNotIn(header[0], self.allowed("GET", "/documents/plan", alice, header)["headers"])
            else:
                self.refused([403], "GET", "/documents/plan", alice, header)

    def test_the_backend_gets_no_other_path_than_the_one_that_was_checked(self):
        alice = token("alice")
        for path in ["/documents/a/../plan", "/documents/a/%2e%2e/plan", "//documents/plan"]:
            if self.normalizes:
                self.assertEqual(self.allowed("GET", path, alice)["path"], "/documents/plan")
            else:
                self.refused([403], "GET", path, alice)
        for path in ["/plan/../other", "/plan%2F..%2Fother", "/plan/..;/other", "/plan;x", "/plan%00", "/plan\\..\\other"]:
            self.refused([400, 403], "GET", f"/documents{path}", alice)
        self.refused([403], "GET", "/Documents/plan", alice)

    def test_the_next_request_after_a_revocation_is_denied(self):
        user = type(self).__name__
        request = ("GET", "/documents/secret", token(user, groups=[user]))
        rule = "route set own --path /documents/secret --permission edit --resource document:secret"
        for give, take, status in [
            (f"grant user:{user} viewer document:secret --id {user}", f"revoke {user}", 403),
            (f"grant user:{user} viewer document:secret", rule, 403),
            ("route delete own", f"lock add group:{user}#member --id {user} --reason test", 403),
            (f"lock remove {user}", f"not-before set user:{user}", 401),
        ]:
            portcullis(f"--tenant acme {give}")
            for _ in range(NODES):
                self.allowed(*request)
            portcullis(f"--tenant acme {take}")
            for _ in range(NODES):
                self.refused([status], *request)

    def test_errors_deny(self):
        alice = token("alice")
        unreachable = [(str(8610 + 10 * node + offset), "8999") for node in range(1, NODES + 1) for offset in (0, 2)]
        unreachable = [edit for edit in unreachable if edit[0] in (EXAMPLES / self.example).read_text()]
        for edits, statuses in [([("acme", "missing")], [500]), (unreachable, [500, 502, 503])]:
            with contextlib.ExitStack() as stack:
                self.refused(statuses, "GET", "/documents/plan", alice, port=self.launch(stack, edits))

    def test_a_certificate_identifies_the_user(self):
        port = self.launch(self.enterContext(contextlib.ExitStack()), self.with_certificates)
        seen = self.allowed("GET", "/documents/plan", port=port, user="alice")
        self.assertEqual(seen["headers"]["Portcullis-Subject"], "user:alice")
        public = "".join((FOLDER / "alice.crt").read_text().splitlines()[1:-1])
        claims = [token("alice"), ("X-Original-Client-Cert", public), ("X-Forwarded-Tls-Client-Cert", public)]
        self.refused([403], "GET", "/documents/plan", *claims, port=port, user="bob")
        self.refused([401], "GET", "/documents/plan", *claims, port=port, user="")
        described = [("X-Forwarded-Uri", "/documents/plan"), ("X-Forwarded-Method", "GET")]
        self.refused([403], "DELETE", "/documents/plan", *described, port=port, user="alice")
        self.refused([403], "GET", "/documents/other", *described, port=port, user="alice")

    def test_public_rules_pass_only_their_own_requests(self) -> None:
        preflight = [("Origin", "https://app.example.org"), ("Access-Control-Request-Method", "PUT")]
        for request in [("GET", "/assets/logo.png"), ("OPTIONS", "/documents/plan", *preflight)]:
            for chosen in [("Portcullis-Subject", "user:root"), ("Connection", "close, Portcullis-Subject")]:
                self.assertEqual(self.allowed(*request, chosen)["headers"].get_all("Portcullis-Subject"), ["anonymous"])
        for path in ["/assets/../documents/plan", "/assets/%2e%2e/documents/plan", "/assets/..%2Fdocuments/plan", "/assets/..;/a"]:
            self.refused([400, 401], "GET", path)
        self.refused([401], "PUT", "/assets/logo.png")
        self.refused([401], "OPTIONS", "/documents/plan")
        self.refused([401], "GET", "/documents/plan", *preflight)

    def test_a_client_cannot_remove_the_subject(self) -> None:
        seen = self.allowed("GET", "/documents/plan", token("alice"), ("Connection", "close, Portcullis-Subject"))
        self.assertEqual(seen["headers"].get_all("Portcullis-Subject"), ["user:alice"])

    def test_any_query_is_passed_on(self) -> None:
        for query in ['filter={"open":true}', "ids=" + "1234567," * 987]:
            self.assertEqual(self.allowed("GET", f"/documents/plan?{query}", token("alice"))["path"], f"/documents/plan?{query}")

    def test_a_request_that_fails_at_every_node_does_not_affect_others(self) -> None:
        with failing(3, "dead"):
            port = self.launch(self.enterContext(contextlib.ExitStack()), [("acme", "typed")])
            for _ in range(2 * NODES):
                self.refused([500, 502], "GET", "/bad", token("alice"), port=port)
                self.allowed("GET", "/assets/logo.png", port=port)

    def test_requests_continue_while_one_node_fails(self) -> None:
        alice, writer = token("alice"), token("will", groups=["writers"])
        for node, fault in [(1, "dead"), (2, "hung"), (2, "cut off"), (1, "503"), (3, "500")]:
            with self.subTest(fault), contextlib.ExitStack() as stack:
                port = self.launch(stack)

                def send(nth: int, port: int = port) -> int:
                    body = b"text" * (nth % 2)
                    return self.send_to(port, "PUT" if body else "GET", "/documents/plan", writer if body else alice, body=body).status

                pool = stack.enter_context(ThreadPoolExecutor(12))
                self.assertEqual(set(pool.map(send, range(12))), {200})
                stack.enter_context(failing(node, fault))
                self.assertEqual(list(pool.map(send, range(48))), [200] * 48)
                for _ in range(NODES):
                    self.refused([403], "PUT", "/documents/plan", alice, body=b"text", port=port)
                for _ in range(NODES):
                    seen = self.allowed("PUT", "/documents/plan?q", writer, ("Portcullis-Subject", "user:root"), body=b"text", port=port)
                    self.assertEqual((seen["path"], seen["body"]), ("/documents/plan?q", b"text"))
                    self.assertEqual(seen["headers"].get_all("Portcullis-Subject"), ["user:will"])


class Envoy(Cases, unittest.TestCase):
    example = "envoy.yaml"
    normalizes = True
    listener: ClassVar = {
        "name": "envoy.transport_sockets.tls",
        "typed_config": {
            "@type": "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext",
            "common_tls_context": {
                "tls_certificates": [{"certificate_chain": {"filename": "front.crt"}, "private_key": {"filename": "front.key"}}],
                "validation_context": {"trusted_ca": {"filename": "people.crt"}},
            },
        },
    }
    with_certificates = (
        ("credential: token", "credential: certificate"),
        ("- filters:", f"- transport_socket: {json.dumps(listener)}\n          filters:"),
    )

    @staticmethod
    def command(file, _):
        return [TOOLS / "python/bin/envoy", "-c", file, "--concurrency", "1", "--disable-hot-restart"]

    def test_an_exempt_path_is_no_way_around_the_check(self) -> None:
        disabled = {"@type": "type.googleapis.com/envoy.extensions.filters.http.ext_authz.v3.ExtAuthzPerRoute", "disabled": True}
        exempt = {"match": {"prefix": "/open/"}, "route": {"cluster": "application"}}
        exempt["typed_per_filter_config"] = {"envoy.filters.http.ext_authz": disabled}
        edit = ("- match:", f"- {json.dumps(exempt)}\n{' ' * 24}- match:")
        port = self.launch(self.enterContext(contextlib.ExitStack()), [edit])
        seen = self.allowed("GET", "/open/a", ("Portcullis-Subject", "user:root"), port=port)
        self.assertNotIn("Portcullis-Subject", seen["headers"])
        for path in ["/open/../documents/plan", "/open/%2e%2e/documents/plan", "/open/..%2Fdocuments/plan"]:
            self.refused([400, 401], "GET", path, port=port)

    def test_raw_headers_are_read(self):
        edit = ("include_peer_certificate: true", "encode_raw_headers: true")
        port = self.launch(self.enterContext(contextlib.ExitStack()), [edit])
        self.allowed("GET", "/documents/plan", token("alice"), port=port)
        self.refused([401], "GET", "/documents/plan", token("alice"), token("eve"), port=port)


class Nginx(Cases, unittest.TestCase):
    example = "nginx.conf"
    tls = "ssl_certificate front.crt; ssl_certificate_key front.key; ssl_client_certificate people.crt; ssl_verify_client optional;"
    with_certificates = (
        (":8080;", f":8080 ssl; {tls}"),
        ("/nginx;", "/nginx/certificate; proxy_set_header X-Original-Client-Cert $ssl_client_escaped_cert;"),
    )

    def test_the_headers_of_ingress_nginx_are_understood(self) -> None:
        headers = "X-Original-URL $scheme://$http_host$request_uri; proxy_set_header X-Rewrite-URL $http_x_original_url$http_x_rewrite_url"
        edits = [("/nginx;", "/ingress-nginx;"), ("X-Original-URI $request_uri", headers)]
        port, alice = self.launch(self.enterContext(contextlib.ExitStack()), edits), token("alice")
        self.assertEqual(self.allowed("GET", "/documents/plan?q", alice, port=port)["headers"]["Portcullis-Subject"], "user:alice")
        chosen = [("X-Original-URL", "http://app/documents/plan"), ("X-Original-URI", "/documents/plan")]
        self.refused([403], "GET", "/documents/other", alice, *chosen, port=port)
        self.refused([403], "GET", "/documents/plan", alice, ("X-Original-URL", "/documents/other"), port=port)
        self.refused([403], "GET", "http://admin.example.org/documents/plan", alice, ("Host", "app"), port=port)

    def test_an_import_may_exceed_the_default_limit_of_a_request(self) -> None:
        stack, port, file = self.enterContext(contextlib.ExitStack()), free_port(), FOLDER / "grpc.conf"
        node = Dev(stack, str(PORTCULLIS), Path(tempfile.mkdtemp(dir=FOLDER)), "--nodes=1")
        server = f"listen 127.0.0.1:{port} http2; location / {{ grpc_pass {node.nodes[0]['client']}; }}"
        file.write_text(self.adapt(f"events {{}} http {{ server {{ {server} }} }}"))
        start(stack, file.name, *self.command(file, port))
        node.variables["PORTCULLIS_ENDPOINT"] = f"127.0.0.1:{port}"
        lines = [f"group:g{number}#member@user:u{number}" for number in range(70_000)]
        self.assertGreater((FOLDER / "import.txt").write_text("\n".join(lines)), 2_000_000)
        node.run(f"relationship import {FOLDER}/import.txt")
        self.assertEqual(set(node.run("relationship export").splitlines()), set(lines))

    @staticmethod
    def adapt(text):
        """Keeps nginx out of the system's folders."""
        paths = "".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        return text.replace("http {", "http { access_log off;" + paths)

    @staticmethod
    def command(file, port):
        options = f"daemon off; master_process off; pid {port}.pid;"
        return [TOOLS / "usr/sbin/nginx", "-p", FOLDER, "-c", file, "-e", "stderr", "-g", options]


class Traefik(Cases, unittest.TestCase):
    example = "traefik.yaml"
    normalizes = True
    tls: ClassVar = {
        "stores": {"default": {"defaultCertificate": {"certFile": "front.crt", "keyFile": "front.key"}}},
        "options": {"default": {"clientAuth": {"caFiles": ["people.crt"], "clientAuthType": "VerifyClientCertIfGiven"}}},
    }
    with_certificates = (
        ("/forward-auth/traefik", "/forward-auth/traefik/certificate"),
        ("trustForwardHeader: false", "trustForwardHeader: true"),
        ("middlewares: [portcullis]", "middlewares: [certificate, portcullis]\n      tls: {}"),
        ("\n  middlewares:\n", "\n  middlewares:\n    certificate: {passTLSClientCert: {pem: true}}\n"),
        ("\nhttp:\n", f"\ntls: {json.dumps(tls)}\nhttp:\n"),
    )

    @staticmethod
    def command(file, port):
        options = ["--global.checknewversion=false", "--global.sendanonymoususage=false"]
        options += [f"--entrypoints.portcullis.address=127.0.0.1:{PORTS[8081]}"]
        options += ["--entrypoints.portcullis.forwardedHeaders.trustedIPs=127.0.0.1"]
        return [TOOLS / "tools/bin/traefik", f"--entrypoints.web.address=127.0.0.1:{port}", f"--providers.file.filename={file}", *options]


class Caddy(Cases, unittest.TestCase):
    example = "Caddyfile"
    tls = "tls front.crt front.key {\nclient_auth {\nmode verify_if_given\ntrust_pool file people.crt\n}\n}"
    with_certificates = (
        ("http://:8080 {", "https://:8080 {\n" + tls),
        ("/caddy?", "/caddy/certificate?\nheader_up X-Forwarded-Tls-Client-Cert {tls_client_certificate_der_base64}"),
        ("admin off", "admin off\nservers {\nstrict_sni_host insecure_off\n}"),
    )

    @staticmethod
    def command(file, _):
        return [TOOLS / "tools/bin/caddy", "run", "--adapter", "caddyfile", "--config", file]


if __name__ == "__main__":
    unittest.main(argv=[sys.argv[0], "-v", *sys.argv[3:]])
