"""Backs up to SeaweedFS, and exchanges files with age. Usage: backup.py PORTCULLIS TOOLS [TEST…]

TOOLS is the folder with `weed`, `age` and `age-keygen`.
"""

import contextlib
import http.client
import http.server
import json
import os
import secrets
import socket
import ssl
import struct
import subprocess
import sys
import tempfile
import threading
import time
import unittest
import zlib
from pathlib import Path

PORTCULLIS, TOOLS = (Path(argument).resolve() for argument in sys.argv[1:3])
TIMEOUT_S = 180
PART_BYTES = 8 << 20
KEYS = {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "testsecret"}


def free_ports(count):
    with contextlib.ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def until(what, look):
    deadline = time.monotonic() + TIMEOUT_S
    while not (seen := look()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.2)
    return seen


def crc32c(crc, data):
    crc ^= 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def read_frames(data):
    """Reads a file as docs/operate/backup.md describes it, without the checksums."""
    at, frames = 12, []
    while at < len(data):
        tag, length, stored = struct.unpack_from(">BII", data, at)
        payload = data[at + 13 : at + 13 + stored]
        frames.append((tag, zlib.decompress(payload, -15) if stored < length else payload))
        at += 17 + stored
    return frames


def write_frames(frames):
    data = b"PCBACKUP\0\0\0\1"
    crc = crc32c(0, data)
    for tag, payload in frames:
        for part in (struct.pack(">BII", tag, len(payload), len(payload)), payload):
            crc = crc32c(crc, part)
            data += part + struct.pack(">I", crc)
    return data


class Proxy(http.server.BaseHTTPRequestHandler):
    """Relays requests to S3. The server's `fault` returns a status, "drop", "lose" for a lost response, or None."""

    def relay(self):
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        self.server.seen.append((self.command, self.path))
        fault = self.server.fault(self.command, self.path)
        if isinstance(fault, int):
            self.send_error(fault)
        elif fault != "drop":
            with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.server.target)) as connection:
                connection.request(self.command, self.path, body or None, dict(self.headers))
                response = connection.getresponse()
                content = response.read()
            if fault == "lose":
                return
            self.send_response(response.status)
            for name in ("etag", "content-range", "x-amz-checksum-sha256"):
                if response.getheader(name):
                    self.send_header(name, response.getheader(name))
            self.send_header("content-length", str(len(content)))
            self.end_headers()
            self.wfile.write(content)

    do_GET = do_PUT = do_POST = do_DELETE = relay

    def log_message(self, *_):
        pass


class Backups(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        names = [f"{server}.port{kind}" for server in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")]
        ports = dict(zip(names, free_ports(len(names)), strict=True))
        cls.s3_port = ports["s3.port"]
        cls.environment = {"HOME": str(cls.folder), "AWS_ENDPOINT_URL": f"http://127.0.0.1:{cls.s3_port}", **KEYS}
        (cls.folder / "weed").mkdir()
        weed = [TOOLS / "weed", "server", "-dir=weed", "-ip=127.0.0.1", "-master.telemetry=false", "-s3"]
        weed += ["-master.volumeSizeLimitMB=256", "-volume.max=100", "-s3.port.iceberg=0"]
        cls.start(weed + [f"-{name}={port}" for name, port in ports.items()])
        master = f"-master=127.0.0.1:{ports['master.port']}.{ports['master.port.grpc']}"
        filer = f"-filer=127.0.0.1:{ports['filer.port']}.{ports['filer.port.grpc']}"
        until("SeaweedFS", lambda: cls.listens(cls.s3_port))
        cls.run_program(TOOLS / "weed", "shell", master, filer, input="s3.bucket.create -name bucket\n")
        cls.run_program(TOOLS / "age-keygen", "-pq", "-o", "identity")
        cls.recipient = cls.run_program(TOOLS / "age-keygen", "-y", "identity").stdout.strip()
        cls.endpoint = cls.start_node("large")
        # Random names do not compress, so a backup has several parts.
        lines = (f"group:{secrets.token_hex(110)}#member@user:{secrets.token_hex(110)}\n" for _ in range(20_000))
        (cls.folder / "relationships").write_text("".join(lines))
        cls.run_program(PORTCULLIS, "--endpoint", cls.endpoint, "--timeout=60s", "relationship", "import", "relationships")

    @classmethod
    def start(cls, command):
        quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        process = cls.enterClassContext(subprocess.Popen(command, cwd=cls.folder, env=cls.environment, **quiet))
        cls.addClassCleanup(process.kill)

    @classmethod
    def start_node(cls, name, *flags):
        client, peer, monitoring = (f"127.0.0.1:{port}" for port in free_ports(3))
        listeners = ["--listen", client, "--peer-listen", peer, "--http-listen", monitoring]
        cls.start([PORTCULLIS, "serve", "--node-id=1", "--data-dir", name, *listeners, *flags])
        cls.run_program(PORTCULLIS, "--endpoint", client, "--timeout=60s", "cluster", "init")
        return client

    @staticmethod
    def listens(port):
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    @classmethod
    def run_program(cls, *command, status=0, input="", **variables):
        environment = {name: value for name, value in {**cls.environment, **variables}.items() if value}
        options = {"cwd": cls.folder, "env": environment, "input": input, "text": True, "timeout": TIMEOUT_S}
        done = subprocess.run(command, capture_output=True, check=False, **options)
        assert done.returncode == status, f"{command}: {done.stdout}{done.stderr}"
        return done

    def backup(self, *words, endpoint=None, **options):
        """Returns the JSON documents that a command prints, or its error if it is expected to fail."""
        command = [PORTCULLIS, "backup", *words, "-o", "json"]
        done = self.run_program(*command, PORTCULLIS_ENDPOINT=endpoint or self.endpoint, **options)
        return done.stderr if options.get("status") == 2 else [json.loads(line) for line in done.stdout.splitlines()]

    def proxy(self, fault, tls=None):
        server = self.enterContext(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Proxy))
        server.fault, server.target, server.seen = fault, self.s3_port, []
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever).start()
        self.addCleanup(server.shutdown)
        return server.seen, {"AWS_ENDPOINT_URL": f"{'https' if tls else 'http'}://127.0.0.1:{server.server_port}"}

    def test_a_multipart_backup_is_listed_verified_restored_and_never_replaced(self):
        prefix, identity = "s3://bucket/a b+c", ("--identity-file", "identity")
        [created] = self.backup("create", f"{prefix}/", "--recipient", self.recipient)
        [listed] = self.backup("list", prefix)
        self.assertEqual(listed["location"], created["backup"]["location"])
        self.assertGreater(listed["sizeBytes"], PART_BYTES)
        self.assertEqual(self.backup("verify", prefix, *identity)[0]["relationships"], 20_000)
        self.backup("restore", listed["location"], *identity, "--data-dir=restored", "--node-id=1")
        self.assertIn("already exists", self.backup("create", listed["location"], status=2))
        # Without permission to read, only the conditional write protects the object.
        _, blind = self.proxy(lambda method, _: 403 if method == "GET" else None)
        self.assertIn("already exists", self.backup("create", listed["location"], status=2, **blind))
        self.assertEqual(self.backup("list", prefix), [listed])

    def test_every_request_is_retried(self):
        faults = iter([503, "drop", "lose", None] * 100)
        seen, flaky = self.proxy(lambda *_: next(faults))
        self.backup("create", "s3://bucket/flaky.pcb", **flaky)
        self.assertEqual(self.backup("verify", "s3://bucket/flaky.pcb", **flaky)[0]["relationships"], 20_000)
        self.assertGreaterEqual(sum("partNumber=2" in path for _, path in seen), 4)

    def test_a_service_without_conditional_writes_is_checked_first(self):
        faults = iter([501])
        seen, old = self.proxy(lambda method, path: next(faults, None) if method == "POST" and "uploadId" in path else None)
        self.backup("create", "s3://bucket/unconditional.pcb", **old)
        self.assertEqual([method for method, _ in seen[-3:]], ["POST", "GET", "POST"])
        self.assertEqual(self.backup("verify", "s3://bucket/unconditional.pcb")[0]["relationships"], 20_000)

    def test_a_failed_upload_is_aborted_and_leaves_no_backup(self):
        seen, broken = self.proxy(lambda _, path: 500 if "partNumber=2" in path else None)
        error = self.backup("create", "s3://bucket/broken/", status=2, **broken)
        self.assertIn("status 500", error)
        self.assertNotIn("Signature", error)
        self.assertEqual(seen[-1][0], "DELETE")
        self.assertEqual(self.backup("list", "s3://bucket/broken"), [])

    def test_credentials_come_from_a_file_and_mistakes_are_explained(self):
        (self.folder / "keys").write_text("[own]\naws_access_key_id = test\naws_secret_access_key = testsecret\n")
        unset = dict.fromkeys(KEYS, "")
        self.backup("list", "s3://bucket", **unset, AWS_SHARED_CREDENTIALS_FILE="keys", AWS_PROFILE="own")
        self.assertIn("AWS_ACCESS_KEY_ID", self.backup("list", "s3://bucket", status=2, **unset))
        refused = self.backup("list", "s3://bucket", status=2, AWS_SECRET_ACCESS_KEY="wrong")
        self.assertIn("SignatureDoesNotMatch", refused)
        self.assertIn("credentials", refused)
        self.assertIn("create the bucket", self.backup("list", "s3://missing", status=2))
        self.assertIn("does not exist", self.backup("verify", "s3://bucket/missing.pcb", status=2))

    def test_https_verifies_the_server(self):
        request = ["openssl", "req", "-x509", "-newkey=rsa:2048", "-nodes", "-subj=/CN=s3"]
        request += ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=critical,CA:false"]
        for name in ("server", "stranger"):
            self.run_program(*request, "-keyout", f"{name}.key", "-out", f"{name}.crt", PATH=os.environ["PATH"])
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(self.folder / "server.crt", self.folder / "server.key")
        _, https = self.proxy(lambda *_: None, tls)
        self.backup("create", "s3://bucket/https.pcb", **https, AWS_CA_BUNDLE="server.crt")
        self.backup("verify", "s3://bucket/https.pcb", **https, AWS_CA_BUNDLE="server.crt")
        self.assertIn("certificate", self.backup("list", "s3://bucket", status=2, **https, AWS_CA_BUNDLE="stranger.crt"))

    def test_a_terminated_command_aborts_its_upload(self):
        def terminate(_, path):
            if "partNumber=1" in path:
                process.terminate()

        seen, proxied = self.proxy(terminate)
        command = [PORTCULLIS, "--endpoint", self.endpoint, "backup", "create", "s3://bucket/terminated/"]
        with subprocess.Popen(command, env={**self.environment, **proxied}, stderr=subprocess.DEVNULL) as process:
            self.assertEqual(process.wait(TIMEOUT_S), 2)
        self.assertEqual(seen[-1][0], "DELETE")
        self.assertEqual(self.backup("list", "s3://bucket/terminated"), [])

    def test_a_schedule_keeps_the_newest_backups(self):
        flags = ["--backup-to=s3://bucket/scheduled", "--backup-every-s=1", "--backup-keep=2"]
        node = self.start_node("scheduled", *flags, "--backup-recipient", self.recipient)
        first = until("a backup", lambda: self.backup("list", "s3://bucket/scheduled"))[0]
        until("it to expire", lambda: first not in self.backup("list", "s3://bucket/scheduled"))
        self.assertIn(self.backup("status", endpoint=node)[0]["backups"], (2, 3))

    def test_a_restore_replays_the_archive(self):
        location, identity = "s3://bucket/archived", ("--identity-file", "identity")
        node = self.start_node("archived", f"--backup-to={location}", "--archive-changes", "--backup-recipient", self.recipient)
        until("a backup", lambda: self.backup("list", location))
        relationship = [PORTCULLIS, "--endpoint", node, "relationship"]
        created, deleted = (
            int(self.run_program(*relationship, verb, "group:eng#member@user:eve").stdout.split()[-1])
            for verb in ("create", "delete")
        )
        until("the archive", lambda: self.backup("verify", location, *identity)[0].get("archiveRevision", 0) >= deleted)
        restore = ["restore", location, *identity, "--node-id=1"]
        self.assertGreaterEqual(self.backup(*restore, "--data-dir=end")[0]["revision"], deleted)
        listed, restored = self.backup(*restore, "--data-dir=earlier", f"--to={created}", f"--reapply={deleted}")
        self.assertEqual(listed["laterChange"]["removals"], ["deleted group:eng#member@user:eve"])
        self.assertEqual((restored["revision"], restored["archive"]["reapplied"]), (created, [deleted]))

    def test_age_decrypts_a_backup_and_its_output_is_accepted(self):
        recipient = self.backup("keygen", "own-identity")[0]["recipient"]
        self.backup("create", "encrypted", "--recipient", recipient, "--recipient", self.recipient)
        self.run_program(TOOLS / "age", "--decrypt", "-i", "own-identity", "-o", "plain", "encrypted")
        self.run_program(TOOLS / "age", "-r", self.recipient, "-o", "again", "plain")
        facts = [self.backup("verify", name, "--identity-file", "identity")[0] for name in ("encrypted", "plain", "again")]
        self.assertEqual([fact["encrypted"] for fact in facts], [True, False, True])
        self.assertEqual(len({fact["stateHash"] for fact in facts}), 1)

    def test_classic_keys_work_but_not_beside_post_quantum_ones(self):
        self.run_program(TOOLS / "age-keygen", "-o", "classic")
        recipient = self.run_program(TOOLS / "age-keygen", "-y", "classic").stdout.strip()
        self.backup("create", "classic.pcb", "--recipient", recipient)
        self.run_program(TOOLS / "age", "--decrypt", "-i", "classic", "-o", "classic.plain", "classic.pcb")
        self.assertTrue(self.backup("verify", "classic.pcb", "--identity-file", "classic")[0]["encrypted"])
        both = ["--recipient", recipient, "--recipient", self.recipient]
        self.assertIn("cannot be mixed", self.backup("create", "mixed.pcb", *both, status=2))

    def test_the_documented_format_is_the_real_one_and_its_hashes_are_checked(self):
        self.backup("create", "small.pcb", endpoint=self.start_node("small"))
        (_, manifest), *rest = read_frames((self.folder / "small.pcb").read_bytes())
        for change, says in [
            ({}, None),
            ({"state_hash": "00" * 32}, "state hash"),
            ({"audit_root": "00" * 32}, "audit log"),
            ({"cluster_version": 1_000}, "use a newer"),
        ]:
            edited = json.dumps({**json.loads(manifest), **change}).encode()
            (self.folder / "edited").write_bytes(write_frames([(1, edited), *rest]))
            if says:
                self.assertIn(says, self.backup("verify", "edited", status=2))
                self.assertIn(says, self.backup("restore", "edited", "--data-dir=refused", "--node-id=1", status=2))
                self.assertFalse(os.path.exists(self.folder / "refused"))
            else:
                self.backup("verify", "edited")


if __name__ == "__main__":
    unittest.main(argv=[sys.argv[0], *sys.argv[3:]], verbosity=2)
