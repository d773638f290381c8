"""Runs SpiceDB's command line against a development cluster. Usage: zed.py PORTCULLIS ZED"""

import json
import os
import subprocess
import sys
import tempfile
import threading
import time
import unittest
from contextlib import ExitStack
from pathlib import Path

from local import Dev, replaced, run_script, shell_blocks

PORTCULLIS, ZED = map(os.path.abspath, sys.argv[1:3])
TIMEOUT_S = 120
SCHEMA = """use expiration

caveat weekday(day int) { day < 6 }
definition user {}
definition document {
    relation viewer: user | user with weekday | user with expiration
    permission view = viewer
}
"""


class Zed(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        ready = self.folder / "ready.json"
        dev = [PORTCULLIS, "dev", "--nodes", "1", "--base-port", "0", "--authzed-key", "key", "--ready-file", ready]
        cluster = self.start(dev, stdout=subprocess.DEVNULL)
        deadline = time.monotonic() + TIMEOUT_S
        while not ready.exists():
            self.assertTrue(cluster.poll() is None and time.monotonic() < deadline, "the cluster did not start")
            time.sleep(0.05)
        endpoint = json.loads(ready.read_text())["nodes"][0]["client"]
        # The version check would contact GitHub.
        self.command = [ZED, "--endpoint", endpoint, "--insecure", "--token", "key", "--skip-version-check"]
        self.environment = {"HOME": str(self.folder), "XDG_CONFIG_HOME": str(self.folder), "NO_COLOR": "1"}
        self.write_schema(SCHEMA)

    def start(self, command, **options):
        process = self.enterContext(subprocess.Popen(command, text=True, **options))
        self.addCleanup(process.terminate)
        return process

    def zed(self, *words, succeeds=True, input=""):
        """Returns the output of a command, or its error output if it is expected to fail."""
        options = dict(env=self.environment, cwd=self.folder, input=input, text=True, timeout=TIMEOUT_S)
        done = subprocess.run([*self.command, *words], capture_output=True, **options)
        self.assertEqual(done.returncode == 0, succeeds, f"{words}: {done.stdout}{done.stderr}")
        return done.stdout if succeeds else done.stderr

    def write_schema(self, text, succeeds=True):
        (self.folder / "schema.zed").write_text(text)
        return self.zed("schema", "write", "schema.zed", succeeds=succeeds)

    def add_viewer(self, document, user, *flags):
        return self.zed("relationship", "touch", f"document:{document}", "viewer", f"user:{user}", *flags).strip()

    def test_checks_and_lookups(self):
        self.add_viewer("plan", "ann")
        self.add_viewer("plan", "bob", "--caveat", "weekday")
        check = ["permission", "check", "document:plan", "view"]
        self.assertEqual([self.zed(*check, f"user:{user}").strip() for user in ("ann", "cat")], ["true", "false"])
        self.assertEqual(self.zed(*check, "user:bob", "--caveat-context", '{"day":6}').strip(), "false")
        self.assertIn("document:plan viewer", self.zed(*check, "user:ann", "--explain"))
        self.assertEqual(self.zed("permission", "lookup-resources", "document", "view", "user:ann").split()[0], "plan")
        self.assertIn("user:ann", self.zed("permission", "lookup-subjects", "document:plan", "view", "user"))
        self.assertIn("user:ann", self.zed("permission", "expand", "view", "document:plan"))

    def test_bulk_checks_are_explained(self):
        self.add_viewer("plan", "ann")
        shown = self.zed("permission", "bulk", "document:plan#view@user:ann", "document:memo#view@user:ann", "--explain")
        for expected in ("true", "false", "document:plan viewer", "document:memo viewer"):
            self.assertIn(expected, shown)

    def test_watch_shows_relationships(self):
        token = self.add_viewer("plan", "ann")
        self.add_viewer("plan", "bob")
        command = [*self.command, "relationship", "watch", "--revision", token]
        watch = self.start(command, env=self.environment, stdout=subprocess.PIPE)
        timer = threading.Timer(TIMEOUT_S, watch.terminate)
        self.addCleanup(timer.cancel)
        timer.start()
        self.assertIn("TOUCHED document:plan viewer user:bob\n", iter(watch.stdout))

    def test_an_expired_relationship_is_never_seen(self):
        self.add_viewer("plan", "ann")
        self.add_viewer("plan", "ann", "--expiration-time", "2020-01-01T00:00:00Z")
        self.assertEqual(self.zed("relationship", "read", "document"), "")
        self.assertEqual(self.zed("permission", "bulk", "document:plan#view@user:ann").split()[-1], "false")

    def test_a_schema_of_one_line_can_be_replaced(self):
        one_line = "definition user {} definition document { relation viewer: user permission view = viewer }"
        endpoint = self.command[1:3]
        subprocess.run([PORTCULLIS, *endpoint, "schema", "write", "-"], input=one_line, text=True, check=True)
        self.write_schema(self.zed("schema", "read"))
        self.write_schema(SCHEMA)
        self.assertEqual(self.zed("schema", "read").strip(), SCHEMA.strip())

    def test_errors_have_what_zed_prints(self):
        self.assertIn("FailedPrecondition", self.write_schema("definition doc {\nrelation boss: usr\n}", succeeds=False))
        self.zed("relationship", "touch", input="".join(f"document:d{n} viewer user:ann\n" for n in range(3)))
        refused = self.zed("relationship", "bulk-delete", "document", "--optional-limit", "2", succeeds=False)
        self.assertIn("could not delete document, as more than 2 relationships were found", refused)

    def test_a_backup_is_restored(self):
        self.add_viewer("plan", "ann")
        self.add_viewer("plan", "bob", "--caveat", 'weekday:{"day":1}')
        before = self.zed("relationship", "read", "document")
        self.zed("backup", "create", "backup.zedbackup")
        self.zed("relationship", "bulk-delete", "document", "--force")
        self.assertEqual(self.zed("relationship", "read", "document"), "")
        self.zed("backup", "restore", "backup.zedbackup")
        self.assertEqual(self.zed("relationship", "read", "document"), before)

    def test_the_server_version_is_shown(self):
        # Only the version check requests the version. It contacts GitHub after a successful call, so this one must fail.
        self.command[-2:] = ["wrong-key"]
        self.assertRegex(self.zed("version"), r"service: v\d+\.\d+\.\d+\+portcullis")


class Guide(unittest.TestCase):
    def test_the_commands_of_the_guide_work(self):
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        dev = Dev(self.enterContext(ExitStack()), PORTCULLIS, folder, "--nodes=1")
        (block,) = shell_blocks("docs/integrate/spicedb.md")
        # The version check would contact GitHub.
        script = replaced(block, {"127.0.0.1:8620": f"{dev.nodes[0]['client']} --skip-version-check"})
        self.assertEqual(run_script(script, folder, {"zed": Path(ZED)}).split()[-1], "true")


unittest.main(argv=[sys.argv[0], "--verbose", *sys.argv[3:]])
