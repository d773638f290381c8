"""Fails buckets as the S3 API reference describes, and fills a disk. Usage: storage_faults.py PORTCULLIS [TEST…]"""

import contextlib
import datetime
import http.server
import os
import secrets
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import unittest
import urllib.parse
from pathlib import Path

PORTCULLIS = Path(sys.argv[1]).resolve()
TIMEOUT_S = 120
LOCATION = "s3://bucket/prod"
SCHEDULE = (f"--backup-to={LOCATION}", "--archive-changes")
OUTAGE = (503, "SlowDown")
FORKED = "holds changes that this cluster lacks"
OFFLINE = (403, "InvalidObjectState")


def until(what, look):
    deadline = time.monotonic() + TIMEOUT_S
    while not look():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.1)


class S3(http.server.BaseHTTPRequestHandler):
    """A bucket in memory. The server's `fault` may return a status and an error code for a request."""

    def serve(self):
        url, bucket = urllib.parse.urlsplit(self.path), self.server
        self.key = urllib.parse.unquote(url.path).removeprefix("/bucket").lstrip("/")
        self.query = dict(urllib.parse.parse_qsl(url.query, keep_blank_values=True))
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        if fault := bucket.fault(self):
            self.refuse(*fault)
        elif self.command == "GET":
            self.read() if self.key else self.listing()
        elif "uploads" in self.query:
            bucket.uploads.append({})
            self.answer(
                200,
                f"<Result><UploadId>{len(bucket.uploads) - 1}</UploadId></Result>".encode(),
            )
        elif self.command == "DELETE":
            if "uploadId" not in self.query:
                bucket.objects.pop(self.key, None)
            self.answer(204)
        elif "partNumber" in self.query:
            bucket.uploads[int(self.query["uploadId"])][self.query["partNumber"]] = body
            self.answer(200)
        elif "if-none-match" in self.headers and self.key in bucket.objects:
            self.refuse(412, "PreconditionFailed")
        else:
            if "uploadId" in self.query:
                body = b"".join(bucket.uploads[int(self.query["uploadId"])].values())
            bucket.objects[self.key] = (body, datetime.datetime.now(datetime.UTC))
            self.answer(200, b"<Result><ETag>e</ETag></Result>")

    do_GET = do_PUT = do_POST = do_DELETE = serve

    def read(self):
        if self.key not in self.server.objects:
            self.refuse(404, "NoSuchKey")
            return
        data, _ = self.server.objects[self.key]
        first, last = map(int, self.headers["range"].removeprefix("bytes=").split("-"))
        last = min(last, len(data) - 1)
        self.answer(
            206,
            data[first : last + 1],
            [("content-range", f"bytes {first}-{last}/{len(data)}")],
        )

    def listing(self):
        rows = "".join(
            f"<Contents><Key>{key}</Key><Size>{len(data)}</Size><LastModified>{at:%FT%TZ}</LastModified></Contents>"
            for key, (data, at) in sorted(self.server.objects.copy().items())
            if key.startswith(self.query.get("prefix", ""))
        )
        self.answer(200, f"<ListBucketResult>{rows}</ListBucketResult>".encode())

    def refuse(self, status, code):
        self.answer(status, f"<Error><Code>{code}</Code></Error>".encode())

    def answer(self, status, body=b"", headers=()):
        self.send_response(status)
        for name, value in [
            ("content-length", str(len(body))),
            ("etag", '"e"'),
            ("connection", "close"),
            *headers,
        ]:
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class Faults(unittest.TestCase):
    """Each test runs one node at a time."""

    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.bucket = self.enterContext(
            http.server.ThreadingHTTPServer(("127.0.0.1", 0), S3)
        )
        self.bucket.objects, self.bucket.uploads, self.bucket.fault = (
            {},
            [],
            lambda _: None,
        )
        threading.Thread(target=self.bucket.serve_forever).start()
        self.addCleanup(self.bucket.shutdown)
        with contextlib.ExitStack() as stack:
            ports = [
                stack.enter_context(
                    socket.create_server(("127.0.0.1", 0))
                ).getsockname()[1]
                for _ in range(3)
            ]
        self.listeners = [
            f"--{kind}listen=127.0.0.1:{port}"
            for kind, port in zip(("", "peer-", "http-"), ports, strict=True)
        ]
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(self.folder),
            "PORTCULLIS_ENDPOINT": f"127.0.0.1:{ports[0]}",
            "AWS_ENDPOINT_URL": f"http://127.0.0.1:{self.bucket.server_port}",
            "AWS_ACCESS_KEY_ID": "test",
            "AWS_SECRET_ACCESS_KEY": "test",
        }

    def start(self, name, *flags, wrapper=()):
        is_new = not (self.folder / name).exists()
        command = [
            *wrapper,
            PORTCULLIS,
            "serve",
            "--node-id=1",
            f"--data-dir={name}",
            *self.listeners,
            *flags,
        ]
        with (self.folder / "log").open("w") as log:
            self.node = subprocess.Popen(
                command, cwd=self.folder, env=self.environment, stdout=log, stderr=log
            )
        self.addCleanup(self.stop)
        if is_new:
            self.must("--timeout=60s cluster init")
        until("the node", lambda: self.call("risk set user:nobody 1").returncode == 0)

    def stop(self):
        self.node.terminate()
        self.node.wait()

    def log(self):
        return (self.folder / "log").read_text()

    def call(self, line):
        command = [PORTCULLIS, *line.split()]
        return subprocess.run(
            command,
            cwd=self.folder,
            env=self.environment,
            capture_output=True,
            text=True,
            check=False,
        )

    def must(self, line):
        done = self.call(line)
        self.assertEqual(done.returncode, 0, done.stderr + self.log()[-500:])

    def refused(self, line, says):
        done = self.call(line)
        self.assertEqual(done.returncode, 2, done.stdout)
        self.assertIn(says, done.stderr)

    def back_up(self, name, *flags):
        self.start(name, *flags)
        until("a backup", lambda: "wrote a scheduled backup" in self.log())
        self.stop()

    def fill(self, rows):
        """Adds random names, which hardly compress."""
        lines = (
            f"group:{secrets.token_hex(200)}#member@user:{secrets.token_hex(200)}\n"
            for _ in range(rows)
        )
        (self.folder / "rows").write_text("".join(lines))
        self.must("--timeout=120s relationship import rows")

    def fork(self, record=None):
        """Puts back a folder that lacks a revocation that the location has. Returns the location's files."""
        self.start("node")
        self.must("relationship create group:eng#member@user:eve")
        self.stop()
        shutil.copytree(self.folder / "node", self.folder / "copy")
        self.start("node")
        self.must("relationship delete group:eng#member@user:eve")
        if record:
            record()
        else:
            self.stop()
            self.back_up("node", SCHEDULE[0])
        self.stop()
        for part in ("log", "state"):
            shutil.rmtree(self.folder / "node" / part)
        shutil.copytree(self.folder / "copy", self.folder / "node", dirs_exist_ok=True)
        return self.history()

    def write(self):
        """Passes the revisions that a folder lost when it was put back."""
        for score in range(12):
            self.must(f"risk set user:other {score}")

    def create(self, *flags):
        self.must(" ".join([f"backup create {LOCATION}/", *flags]))

    def archive(self):
        self.stop()
        self.back_up("node", *SCHEDULE)

    def recipient(self):
        return "--recipient=" + self.call("backup keygen identity").stdout.strip()

    def assert_fork_is_found(self, *flags):
        before = self.history()
        self.start("node", *flags)
        alarms = 2 if "--archive-changes" in flags else 1
        until(
            "an attempt",
            lambda: self.log().count(FORKED) >= alarms or self.history() != before,
        )
        self.assertEqual(self.history(), before)
        self.refused(f"backup create {LOCATION}/", FORKED)
        self.must("backup create elsewhere/")

    def history(self):
        return {
            key: at
            for key, (_, at) in self.bucket.objects.copy().items()
            if not key.endswith((".forked", ".behind"))
        }

    def succeed(self):
        """Backs up a cluster and one that was restored from it. Returns the files of the first."""
        self.back_up("old", *SCHEDULE)
        old = set(self.bucket.objects)
        self.must(f"backup restore {LOCATION} --data-dir=new --node-id=1")
        self.back_up("new", *SCHEDULE)
        return old

    def test_a_location_that_cannot_be_examined_is_not_written(self):
        before = self.fork()
        self.bucket.fault = lambda request: request.command == "GET" and OUTAGE
        self.start("node", SCHEDULE[0])
        until("an attempt", lambda: "the scheduled backup failed" in self.log())
        self.assertEqual(self.history(), before)
        self.bucket.fault = lambda _: None
        until(
            "the fork to be found",
            lambda: FORKED in self.log(),
        )
        self.assertEqual(self.history(), before)

    def test_no_archive_is_begun_beside_the_backups_of_another_history(self):
        before = self.fork()
        self.start("node", *SCHEDULE)
        until(
            "an attempt",
            lambda: "cannot archive changes" in self.log() or self.history() != before,
        )
        self.assertEqual(self.history(), before)

    def test_a_location_that_appears_late_is_examined_again(self):
        before = self.fork(self.archive)
        # As under a mount point, the location is empty at first.
        mounted, self.bucket.objects = self.bucket.objects, {}
        self.start("node", *SCHEDULE)
        until("a backup", lambda: "wrote a scheduled backup" in self.log())
        until("the archive", lambda: any(key.endswith("/head") for key in self.history()))
        self.bucket.objects = mounted
        self.write()
        until("an attempt", lambda: FORKED in self.log() or self.history() != before)
        self.assertEqual(self.history(), before)

    def test_a_manual_backup_shows_a_fork_after_its_revision_is_passed(self):
        self.fork(self.create)
        self.start("node")
        self.write()
        self.create()
        self.stop()
        self.assert_fork_is_found(*SCHEDULE)
        self.refused(f"backup verify {LOCATION}", "put back")

    def test_an_encrypted_manual_backup_shows_a_fork_by_its_mark(self):
        self.fork(lambda: self.create(self.recipient()))
        self.start("node")
        self.write()
        self.stop()
        self.assert_fork_is_found(*SCHEDULE)

    def test_a_fork_is_found_if_the_restart_takes_the_lost_revision(self):
        self.start("node")
        self.must("relationship create group:eng#member@user:eve")
        self.node.send_signal(signal.SIGSTOP)
        self.addCleanup(self.node.send_signal, signal.SIGCONT)
        os.waitpid(self.node.pid, os.WUNTRACED)
        for part in ("log", "state"):
            shutil.copytree(self.folder / "node" / part, self.folder / "copy" / part)
        self.node.send_signal(signal.SIGCONT)
        self.must("relationship delete group:eng#member@user:eve")
        self.create(self.recipient())
        self.stop()
        for part in ("log", "state"):
            shutil.rmtree(self.folder / "node" / part)
            (self.folder / "copy" / part).rename(self.folder / "node" / part)
        self.assert_fork_is_found(SCHEDULE[0])

    def test_a_failed_read_of_a_backup_is_repeated(self):
        self.back_up("node", SCHEDULE[0])
        self.fork(self.create)
        self.start("node")
        self.write()
        self.stop()
        manual = list(self.bucket.objects)[-1]
        self.bucket.fault = lambda request: request.key == manual and OFFLINE
        self.start("node", SCHEDULE[0])
        self.refused(f"backup create {LOCATION}/", "cannot be examined")
        self.bucket.fault = lambda _: None
        self.refused(f"backup create {LOCATION}/", FORKED)

    def test_a_disused_archive_may_be_offline(self):
        self.back_up("node", *SCHEDULE)
        self.back_up("node", SCHEDULE[0], "--backup-every-s=1")
        self.bucket.fault = lambda request: "/archive/" in request.key and OFFLINE
        self.start("node", SCHEDULE[0])
        self.create()

    def test_a_mark_precedes_its_backup_and_expires_with_it(self):
        self.start("node")
        recipient = self.recipient()
        self.bucket.fault = lambda request: request.key.endswith(".mark") and OUTAGE
        self.refused(f"backup create {LOCATION}/ {recipient}", "status 503")
        self.assertFalse(self.bucket.objects)
        self.bucket.fault = lambda _: None
        self.create(recipient)
        mark, backup = self.bucket.objects
        self.stop()
        self.start("node", SCHEDULE[0], "--backup-every-s=1", "--backup-keep=1")
        until("the expiry", lambda: not {mark, backup} & set(self.history()))

    def test_create_refuses_only_its_own_location_if_that_cannot_be_examined(self):
        self.back_up("node", SCHEDULE[0])
        self.start("node", SCHEDULE[0])
        self.must("backup create s3://bucket/other/")
        before = self.history()
        ended = threading.Event()
        self.addCleanup(ended.set)
        denied = (403, "AccessDenied")
        for fault in (
            lambda request: request.key.endswith(".receipt") and denied,
            lambda request: "prod" in request.query.get("prefix", "") and denied,
            lambda request: request.key.endswith(".receipt") and not ended.wait(),
        ):
            self.bucket.fault = fault
            self.refused(f"backup create {LOCATION}/", "another location")
            status = self.call("backup status")
            self.assertEqual(status.returncode, 2)
            self.assertIn("cannot be examined", status.stdout + status.stderr)
            self.must("backup create s3://bucket/other/")
        added = self.history().keys() - before.keys()
        self.assertFalse([key for key in added if key.startswith("prod/")])

    def test_manual_backups_of_the_same_history_raise_no_alarm(self):
        self.start("node")
        for flags in ([], [self.recipient()]):
            self.create(*flags)
            self.write()
        self.stop()
        self.start("node", *SCHEDULE)
        until("a good status", lambda: self.call("backup status").returncode == 0)
        self.create()
        self.assertNotIn(FORKED, self.log())

    def test_a_node_that_does_not_archive_still_compares_the_head(self):
        def archive():
            self.stop()
            self.back_up("node", *SCHEDULE)

        for key in self.fork(archive):
            if "/archive/" not in key:
                del self.bucket.objects[key]
        self.assert_fork_is_found(SCHEDULE[0])

    def test_a_recorded_fork_stops_an_existing_archive(self):
        self.back_up("node", *SCHEDULE)
        objects = self.bucket.objects
        receipt = next(key for key in objects if key.endswith(".receipt"))
        objects[receipt.replace(".receipt", ".behind")] = objects[receipt]
        self.assert_fork_is_found(*SCHEDULE)

    def test_a_restore_fails_if_it_cannot_compare_the_archive(self):
        self.back_up("node", *SCHEDULE)
        self.start("node")
        self.create()
        for fault in (OFFLINE, (403, "AccessDenied")):
            self.bucket.fault = lambda request, fault=fault: (
                request.key.endswith(".changes") and fault
            )
            self.refused(f"backup verify {LOCATION}", "--no-archive")
        self.must(f"backup verify {LOCATION} --no-archive")

    def test_a_restore_needs_no_offline_file_of_a_predecessor(self):
        old = self.succeed()
        self.bucket.fault = lambda request: request.key in old and OFFLINE
        self.must(f"backup restore {LOCATION} --data-dir=third --node-id=1")
        self.bucket.fault = lambda request: request.key.endswith(".pcb") and OFFLINE
        self.refused(f"backup verify {LOCATION}", "offline storage class")

    def test_an_offline_head_still_shows_that_the_predecessor_went_on(self):
        self.succeed()
        for key, (data, at) in self.bucket.objects.copy().items():
            self.bucket.objects[key] = (data, at + datetime.timedelta(hours=1))
        self.bucket.fault = lambda request: request.key.endswith("/head") and OFFLINE
        self.refused(f"backup verify {LOCATION}", "still wrote")

    def test_an_outage_hides_no_other_history_from_a_restore(self):
        old = self.succeed()
        backups = [key for key in self.bucket.objects if key.endswith(".pcb")]
        for backup in (backups[0], backups[-1]):
            others = set(self.bucket.objects) - old if backup in old else old
            self.bucket.fault = lambda request, others=others: (
                request.key in others and OUTAGE
            )
            self.refused(
                f"backup restore s3://bucket/{backup} --data-dir=third --node-id=1",
                "status 503",
            )

    def test_an_outage_does_not_turn_a_prefix_into_a_file(self):
        self.start("node")
        self.bucket.fault = lambda request: not request.key and OUTAGE
        self.refused(f"backup create {LOCATION}", "status 503")

    def test_the_error_code_decides_whether_a_request_is_repeated(self):
        for fault, status in [
            ((400, "ThrottlingException"), 0),
            ((409, "OperationAborted"), 0),
            ((409, "InvalidBucketState"), 2),
        ]:
            faults = iter([fault])
            self.bucket.fault = lambda _, faults=faults: next(faults, None)
            self.assertEqual(
                self.call(f"backup list {LOCATION}").returncode, status, fault
            )

    def test_a_part_of_an_aborted_upload_restarts_it(self):
        self.bucket.fault = lambda request: (
            request.query.get("uploadId") in ("0", "2") and (404, "NoSuchUpload")
        )
        self.assert_uploads_restart()

    def test_a_conflict_restarts_a_multipart_upload(self):
        def fault(request):
            upload = request.command == "POST" and request.query.get("uploadId")
            return (
                (409, "ConditionalRequestConflict")
                if upload in ("0", "2")
                else upload and next(late, None)
            )

        late = iter([(200, "InternalError")])
        self.bucket.fault = fault
        self.assert_uploads_restart()

    def assert_uploads_restart(self):
        self.start("node")
        self.fill(12_000)
        self.must("backup create s3://bucket/large.pcb")
        self.must("backup verify s3://bucket/large.pcb")
        self.stop()
        self.back_up("node", SCHEDULE[0])
        self.assertNotIn("the scheduled backup failed", self.log())
        self.assertEqual(len(self.bucket.uploads), 4)

    def test_an_erasure_is_purged_only_once_the_disk_has_room(self):
        purged = "have been purged"
        mount = (
            'mkdir disk && mount -t tmpfs -o size=600m,mode=700 tmpfs disk && exec "$@"'
        )
        wrapper = [
            "unshare",
            "--mount",
            *(["--map-root-user"] if os.geteuid() else []),
            "sh",
            "-c",
            mount,
            "sh",
        ]
        self.start("disk/node", "--disk-reserve-mib=4", wrapper=wrapper)
        disk = Path(f"/proc/{self.node.pid}/cwd/disk")
        # The tables must exceed the space that a flush frees.
        self.fill(45_000)
        for verb in ("create", "delete"):
            self.must(
                f"relationship {verb} group:eng#member@user:first group:eng#member@user:second"
            )
        self.must("--timeout=60s audit erase user:first --reason=asked")
        until("the first purge", lambda: purged in self.log())
        self.must("risk set user:nobody 2")
        tables = {path.name for path in disk.glob("node/state/**/*.sst")}
        self.assertTrue(tables)
        with (disk / "filler").open("wb") as filler:
            os.posix_fallocate(
                filler.fileno(), 0, shutil.disk_usage(disk).free - (8 << 20)
            )
        self.must("--timeout=60s audit erase user:second --reason=asked")
        until(
            "an attempt",
            lambda: "free some space" in self.log() or self.log().count(purged) == 2,
        )
        self.assertEqual(self.log().count(purged), 1)
        (disk / "filler").unlink()
        until("the second purge", lambda: self.log().count(purged) == 2)
        self.assertFalse(
            tables & {path.name for path in disk.glob("node/state/**/*.sst")}
        )


if __name__ == "__main__":
    unittest.main(argv=[sys.argv[0], *sys.argv[2:]], verbosity=2)
