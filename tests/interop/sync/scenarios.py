"""One short scenario for each promise of `portcullis sync`."""

import json
import os
import shlex
import signal
from pathlib import Path
from urllib.parse import quote

import psycopg
from balanced import Balanced
from broker.systems import Proxy, certificate, free_port
from local import Dev, until

from sync.fixtures import (
    FOLDER,
    INIT,
    PASSWORD,
    PORTCULLIS,
    Case,
    Node,
    new_folder,
    wait,
    write,
)
from sync.oracle import REFUSED, RELATIONS, SCHEMA

ANN, BOB, CY, EVE = (f"doc:plan#viewer@user:{name}" for name in ("ann", "bob", "cy", "eve"))
BAN, MEMBER = "doc:plan#banned@user:eve", "group:staff#member@user:eve"
STAFF_BAN = "doc:plan#banned@group:staff#member"
LIMIT = '[below:{"limit":%d}]'


class Database(Case):
    def test_the_commands_of_the_guide_work(self):
        guide = (Path(__file__).parents[3] / "docs/operate/sync.md").read_text()
        init, run, status = [
            shlex.split(line, comments=True)[2:] for line in guide.splitlines() if line.startswith("portcullis sync")
        ][:3]
        self.create_tenant()
        self.write_schema(SCHEMA.replace("definition doc ", "definition document "))
        self.sync(*init)
        self.admit_application()
        self.start(*run[1:])
        self.apply("document:plan#viewer@user:ann")
        self.sync(*status)
        self.sql("CREATE TABLE shares (document text)")
        ticket = ""
        with self.connect("sync") as connection:
            for statement in guide.split("```sql\n")[1].split("```")[0].splitlines():
                result = connection.execute(statement.replace("8421", ticket))
                if result.description:
                    ticket = result.fetchone()[0]
        self.assert_stored()

    def test_a_printed_migration_captures_every_kind_of_statement(self):
        self.create_tenant()
        self.psql(self.sync(f"{INIT} --print"), "sync")
        self.admit_application()
        self.start()
        self.becomes(state="ok", relations=RELATIONS, tenant=self.name)
        app = self.enterContext(self.connect())
        with app.cursor().copy("COPY portcullis.relationships (resource, relation, subject) FROM STDIN") as copy:
            copy.write("doc:plan\tviewer\tuser:ann\ndoc:plan\tviewer\tuser:bob\n")
        self.apply()
        self.assert_stored(ANN, BOB)
        self.sync(INIT)
        app.execute("UPDATE portcullis.relationships SET subject = 'user:cy' WHERE subject = 'user:bob'")
        self.apply(f"{ANN}[expiration:2001-01-01T00:00:00Z]")
        self.assert_stored(CY)
        with self.assertRaises(psycopg.errors.FeatureNotSupported):
            self.sql("TRUNCATE portcullis.relationships")
        self.psql("SET session_replication_role = replica; DELETE FROM portcullis.relationships", "postgres")
        self.apply()
        self.assert_stored()

    def test_wait_succeeds_only_for_what_is_in_force(self):
        process = self.begin(ANN)
        app, other = self.enterContext(self.connect()), self.enterContext(self.connect())
        with app.transaction(force_rollback=True):
            ticket = write(app, f"-{ANN}", BOB)
            self.assertRegex(wait(other, ticket), "^PC004")
            self.assertRegex(wait(app, ticket), "^2D000")
        self.assertRegex(wait(app, ticket), "^PC004")
        app.execute("SET default_transaction_isolation = serializable")
        self.assertEqual(wait(app, self.commit(CY)), "ok")
        self.assert_stored(ANN, CY)
        self.terminate(process)
        # The repeated removal deletes no row.
        for changes in [[], [f"-{ANN}"], [f"-{ANN}"]]:
            self.assertRegex(self.outcome(*changes, timeout="50ms"), "^PC001")
        self.becomes(state="stopped", queued=1)
        process.start()
        self.apply(f"-{ANN}")
        self.assert_stored(CY)

    def test_a_bad_row_fails_in_its_transaction_and_names_the_cause(self):
        self.begin(ANN)
        for row, cause in [
            ("plan#viewer@user:bob", "plan"),
            ("doc:a b#viewer@user:bob", "a b"),
            ("doc:*#viewer@user:bob", r"doc:\*"),
            ("doc:plan#viewer@user:", "user:"),
            (f"{BOB}\n", "user:bob"),
            (BOB + "b" * 2000, "user:bob"),
            ("doc:plan#owner@user:bob", "owner"),
            ("doc:plan#viewer@folder:f", "folder"),
            ("doc:plan#banned@user:*", r"user:\*"),
            (f"{BOB}[unknown]", "unknown"),
            (f"{MEMBER}[expiration:2090-01-01T00:00:00Z]", "expir"),
        ]:
            with self.subTest(row[:60]), self.assertRaisesRegex(psycopg.errors.CheckViolation, cause):
                self.commit(f"-{ANN}", row)
        self.apply(f"{BOB}@example.com", "doc:plan#viewer@user:*")
        self.assert_stored(ANN, f"{BOB}@example.com", "doc:plan#viewer@user:*")

    def test_tls_is_used_and_verified(self):
        self.variables["PORTCULLIS_SYNC_DATABASE_CA_FILE"] = str(FOLDER / "ca.crt")
        self.begin(ANN)
        sessions = "pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE usename = 'sync'"
        self.assertEqual(self.server.sql(f"SELECT bool_and(ssl) FROM {sessions}"), "t")
        certificate(other := new_folder())
        self.assertIn("certificate", self.attempt(f"status --database-ca-file={other}/ca.crt").stderr)

    def test_a_pooler_in_transaction_mode(self):
        self.port = free_port()
        self.stack.callback(self.server.pooler(self.port, {"sync": PASSWORD, "app": "secret"}).stop)
        self.variables["PORTCULLIS_SYNC_DATABASE"] = f"host=127.0.0.1 port={self.port} user=sync dbname={self.name}"
        self.create_tenant()
        until("the pooler", lambda: self.sync(INIT))
        process = self.begin(ANN, BOB)
        self.apply(f"-{ANN}")
        self.assertEqual(process.metric("errors_total"), 0)
        self.cli(f"relationship create {CY}")
        self.sync("repair --yes")
        self.assert_stored(BOB)

    def test_a_restored_dump_revives_nothing_without_consent(self):
        process = self.begin(ANN, BOB, EVE)
        dump = self.server.tool("pg_dump", "--clean", self.name)
        self.apply(f"-{ANN}", BAN)
        self.terminate(process)
        self.psql(dump, "postgres")
        process.start()
        self.assertRegex(self.outcome(f"-{BOB}"), "^PC003")
        self.assertRegex(self.outcome(CY), "^PC002")
        self.assertNotEqual(self.attempt("repair").returncode, 0)
        self.assert_stored(EVE, BAN)
        self.sync("repair --yes")
        self.assert_stored(CY, EVE)
        self.sync("repair --yes --revive")
        self.assert_stored(ANN, CY, EVE)


class NewestDatabase(Database):
    is_newest = True


class Scenarios(Case):
    def test_a_viewer_is_removed_when_the_node_behind_a_balancer_is_cut_off(self):
        self.create_tenant(nodes := Balanced(self.stack, str(PORTCULLIS), new_folder()))
        self.variables["PORTCULLIS_ENDPOINT"] = nodes.address
        self.begin(ANN, BOB)
        nodes.cut_off()
        self.commit(f"-{ANN}")
        nodes.await_recovery("the removal", lambda: self.stored() == [BOB])

    def test_no_password_is_logged(self):
        self.create_tenant()
        self.init()
        file = self.variables.pop("PORTCULLIS_SYNC_DATABASE_PASSWORD_FILE")
        url = self.variables["PORTCULLIS_SYNC_DATABASE"].replace("@", f":{quote(PASSWORD, safe='')}@")
        for source in [
            {"PORTCULLIS_SYNC_DATABASE_PASSWORD_FILE": file},
            {"PORTCULLIS_SYNC_DATABASE": url},
            {"PGPASSWORD": PASSWORD},
        ]:
            process = self.start("--log-level=trace", **source)
            until("the process", lambda: self.outcome(ANN) == "ok")
            self.terminate(process)
            self.assertNotIn("hunter2", self.sync("run --help", **source) + self.log.read_text())
        pairs = f"host=127.0.0.1 port={self.port} user=sync password="
        for bad in [url.replace("%20", ""), f"{url}?x=y", f"x{url}", f"{pairs}'hunter2", f"{pairs}a hunter2=b"]:
            result = self.attempt("status", PORTCULLIS_SYNC_DATABASE=bad)
            self.assertEqual(result.returncode, 2, result)
            self.assertNotIn("hunter2", result.stdout + result.stderr)

    def test_a_writer_of_a_secured_cluster_never_brings_back_an_offboarded_user(self):
        self.create_tenant(Dev(self.stack, str(PORTCULLIS), new_folder(), "--secure", "--nodes=1"))
        self.cluster.run(f"--tenant=system grant service:sync writer tenant:{self.name}")
        del self.variables["PORTCULLIS_API_KEY_FILE"]
        self.variables["PORTCULLIS_API_KEY"] = self.cluster.key("service:sync")
        process = self.begin(ANN, BOB, EVE, MEMBER)
        self.cli("offboard user:eve")
        self.assertRegex(self.outcome("doc:memo#viewer@user:eve"), "^PC002.*user:eve")
        self.cli("deactivation remove user:eve")
        self.assertRegex(self.outcome(f"-{EVE}", EVE), "^PC002")
        self.terminate(process)
        self.commit(f"-{BOB}", BOB)
        self.cli("offboard user:bob")
        self.cli("deactivation remove user:bob")
        process.start()
        self.becomes(suppressed=4)
        self.apply(f"-{MEMBER}")
        self.sync("repair --yes")
        self.assert_stored(ANN)
        self.apply(f"-{EVE}")
        self.apply(EVE)
        self.assert_stored(ANN, EVE)

    def test_a_deactivation_lifts_no_ban(self):
        process = self.begin(EVE, MEMBER, "doc:plan#banned@group:staff#member")
        self.terminate(process)
        self.commit(f"-{MEMBER}", MEMBER)
        self.cli("deactivation add user:eve")
        process.start()
        self.outcome()
        self.cli("deactivation remove user:eve")
        self.assertIn(MEMBER, self.stored())

    def test_a_missing_ban_fails_wait_after_a_reactivation(self):
        process = self.begin(ANN, BOB, MEMBER, STAFF_BAN)
        self.cli("offboard user:eve")
        self.cli("offboard user:bob")
        self.cli("deactivation remove user:bob")
        self.becomes(state="ok", suppressed=2, queued=0)
        self.sync("repair --yes")
        self.cli("deactivation remove user:eve")
        # A write makes the process read all earlier events.
        self.outcome(f"-{ANN}")
        self.assertRegex(self.outcome(), f"^PC003.*{MEMBER}")
        self.terminate(process)
        process.start()
        self.assertRegex(self.outcome(CY), "^PC003")
        self.assert_stored(CY, STAFF_BAN)
        self.apply(f"-{MEMBER}")

    def test_a_repair_lists_a_missing_ban(self):
        process = self.begin(EVE, MEMBER, STAFF_BAN)
        dump = self.server.tool("pg_dump", "--clean", self.name)
        self.apply(f"-{MEMBER}", BAN)
        self.terminate(process)
        self.psql(dump, "postgres")
        planned = self.attempt("repair --dry-run")
        self.assertIn("--revive", planned.stderr)
        self.assertRegex(planned.stdout, f"undecided +{MEMBER}")
        self.sync("repair --yes --revive")
        self.assert_stored(EVE, MEMBER, STAFF_BAN)

    def test_a_missing_ban_fails_wait_after_others_limit_a_membership(self):
        self.create_tenant()
        self.write_schema(SCHEMA.replace("member: user", "member: user with expiration | user"))
        self.begin(ANN, EVE, MEMBER, STAFF_BAN)
        self.cli(f"relationship touch {MEMBER}[expiration:2090-01-01T00:00:00Z]")
        self.outcome(f"-{ANN}")
        self.assertRegex(self.outcome(), "^PC003.*limited")
        self.sync("repair --yes --revive")
        self.assert_stored(EVE, MEMBER, STAFF_BAN)

    def test_a_missing_ban_fails_wait_after_a_schema_change(self):
        self.begin(ANN, EVE)
        self.cli(f"relationship delete {EVE}")
        self.becomes(state="ok", suppressed=1, queued=0)
        self.write_schema(SCHEMA.replace("relation banned", "permission other = owner - viewer\nrelation banned"))
        self.outcome(f"-{ANN}")
        self.assertRegex(self.outcome(), f"^PC003.*{EVE}")

    def test_a_missing_ban_from_a_load_without_triggers_needs_a_repair(self):
        self.create_tenant()
        self.psql(self.sync(f"{INIT} --print"), "sync")
        self.admit_application()
        self.sql("ALTER TABLE portcullis.relationships DISABLE TRIGGER USER")
        self.commit(BAN)
        self.sync(INIT)
        self.start()
        self.assertRegex(self.outcome(EVE), "^PC002")
        self.sync("repair --yes")
        self.assert_stored(BAN, EVE)

    def test_another_version_of_the_sql_is_refused(self):
        self.terminate(self.begin(ANN))
        for version, remedy in [(0, "sync init"), (1000, "upgrade")]:
            self.sql(f"CREATE OR REPLACE FUNCTION portcullis.sql_version() RETURNS integer RETURN {version}")
            for command in ["status", "repair --yes"]:
                self.assertRegex(self.attempt(command).stderr, f"version {version}.*{remedy}")
        self.start()
        until("the refusal", lambda: "version 1000" in self.log.read_text())
        self.sync(INIT)
        self.apply(f"-{ANN}")

    def test_a_deletion_removes_what_others_recreated_before_it(self):
        process = self.begin(ANN, BOB, CY)
        self.cli(f"relationship delete {ANN} {BOB} {CY}")
        self.becomes(suppressed=3, queued=0)
        self.cli(f"relationship create {ANN} {BOB}{LIMIT % 1}")
        self.apply(f"-{ANN}", f"-{BOB}")
        self.terminate(process)
        self.commit(f"-{CY}")
        self.cli(f"relationship create {CY}")
        process.start()
        self.apply()
        self.assert_stored()
        self.cli(f"relationship create {ANN}")
        self.apply(f"-{ANN}")
        self.becomes(drift=1)

    def test_a_process_that_was_away_suppresses_only_the_rows_before_a_reactivation(self):
        process = self.begin()
        self.terminate(process)
        self.cli("deactivation add user:eve")
        self.commit(EVE)
        self.cli("deactivation remove user:eve")
        self.commit(MEMBER)
        process.start()
        self.apply()
        self.assert_stored(MEMBER)

    def test_wait_fails_after_the_trigger_was_disabled(self):
        self.begin(ANN)
        self.sql("ALTER TABLE portcullis.relationships DISABLE TRIGGER USER")
        self.assertRegex(self.outcome(f"-{ANN}", timeout="50ms"), "^PC00[13]")
        self.sql("ALTER TABLE portcullis.relationships ENABLE TRIGGER USER")
        self.assertRegex(self.outcome(timeout="50ms"), "^PC00[13]")
        self.sync(INIT)
        self.assertRegex(self.outcome(), "^PC003")
        self.sync("repair --yes")
        self.assert_stored()

    def test_a_full_quota_blocks_no_removal(self):
        process = self.begin(ANN, BOB + LIMIT % 2, MEMBER)
        self.terminate(process)
        self.cli(f"tenant quota {self.name} --relationships=0 --storage-mib=0 --writes-per-s=0 --checks-per-s=0")
        process.start()
        self.revoke_while_full("quota")
        unlimited = "--relationships=none --storage-mib=none --writes-per-s=none --checks-per-s=none"
        self.cli(f"tenant quota {self.name} {unlimited}")
        self.settle()
        self.assert_stored(BAN, CY)

    def test_a_full_disk_blocks_no_removal(self):
        self.create_tenant(node := Node(self.stack))
        process = self.begin(ANN, BOB + LIMIT % 2, MEMBER)
        self.terminate(process)
        node.restart("--disk-reserve-mib=1000000000000")
        with self.assertRaisesRegex(AssertionError, "disk"):
            for number in range(1000):
                self.cli(f"role create r{number} --permission=doc#view")
        process.start()
        self.revoke_while_full("disk")

    def revoke_while_full(self, cause):
        self.assertRegex(self.outcome(f"-{ANN}", CY), f"(?s)^PC002.*{CY}.*{cause}")
        self.apply(BOB + LIMIT % 1)
        self.assert_stored(BOB + LIMIT % 1, MEMBER)
        self.apply(f"-{BOB}", f"-{MEMBER}", BAN)
        self.assert_stored(BAN)

    def test_a_refused_viewer_is_reported_and_held_alone(self):
        process = self.begin(ANN, MEMBER)
        self.assertRegex(self.outcome(EVE + REFUSED, BOB), f"(?s)^PC002.*{EVE}.*limit")
        self.apply(f"-{ANN}", f"-{MEMBER}", CY)
        self.assert_stored(BOB, CY)
        self.assertRegex(str(self.becomes(state="held", held=1)["heldRows"]), f"{EVE}.*limit")
        until("the metric", lambda: process.metric("held_changes") == 1)
        self.apply(EVE)
        self.settle()
        self.assertRegex(self.outcome(BOB + REFUSED), "^PC002")
        self.assertFalse(self.outcome() == "ok" and BOB in self.stored(), "the replaced row still gives access")

    def test_a_refused_ban_holds_only_what_could_give_access(self):
        banned = [EVE, MEMBER, "doc:plan#banned@group:staff#member"]
        process = self.begin(ANN, *banned)
        self.assertRegex(self.outcome(BAN + REFUSED, f"-{MEMBER}"), "^PC002")
        self.assertRegex(self.outcome(BOB), "^PC002")
        self.assertRegex(self.outcome(f"-{ANN}"), "^PC003")
        self.assert_stored(*banned)
        until("the metric", lambda: process.metric("blocked"))
        self.commit(BAN)
        self.settle()
        self.assert_stored(BAN, BOB, EVE, banned[2])

    def test_the_trigger_follows_the_schema(self):
        self.begin(ANN)
        self.write_schema(SCHEMA.replace("member: user", "member: user | folder"))

        def is_accepted():
            try:
                return self.outcome("group:staff#member@folder:f") == "ok"
            except psycopg.errors.CheckViolation:
                return False

        until("the new subject type", is_accepted)

    def test_others_changes_are_listed_and_only_a_lifted_ban_is_undone(self):
        process = self.begin(ANN, BAN)
        self.cli(f"relationship create {BOB}")
        self.cli(f"relationship delete {ANN} {BAN}")
        until("the ban", lambda: self.stored() == [BAN, BOB])
        self.becomes(drift=1, suppressed=1)
        until("the metrics", lambda: process.metric("drift_rows") == process.metric("suppressed_rows") == 1)

    def test_others_temporary_writes_end_neither_a_suppression_nor_a_ban(self):
        self.begin(ANN, BAN)
        expiry = "[expiration:2090-01-01T00:00:00Z]"
        self.cli(f"relationship delete {ANN}")
        self.becomes(suppressed=1, queued=0)
        self.cli(f"relationship touch {ANN}{expiry} {BAN}{expiry}")
        until("the ban", lambda: BAN in self.stored())
        self.assertRegex(self.outcome(ANN), "^PC002")
        self.assertNotIn(ANN, self.stored())

    def test_the_first_load_shows_the_difference_and_asks(self):
        owner, changed = "doc:plan#owner@user:ann", BOB + LIMIT % 1
        self.create_tenant()
        self.cli(f"relationship create {ANN} {BOB} {EVE} {owner}")
        self.init()
        rows = [f"doc:d{number}#viewer@user:ann" for number in range(2500)]
        self.commit(ANN, changed, *rows)
        difference = json.loads(self.attempt("repair --dry-run -o json").stdout)
        self.assertEqual([difference[action] for action in ("add", "change", "delete")], [2500, 1, 1])
        self.assertIn(EVE, self.attempt("repair --dry-run").stdout)
        self.assertIn("--yes", self.attempt("repair").stderr)
        self.assert_stored(ANN, BOB, EVE, owner)
        process = self.start()
        self.becomes(state="needs_repair")
        self.assertRegex(self.outcome(), "^PC003")
        self.assertIn(EVE, self.stored())
        self.terminate(process)
        self.sync("repair --yes")
        self.assert_stored(ANN, changed, owner, *rows)

    def test_a_restored_cluster_only_loses_access_until_the_repair(self):
        self.create_tenant(node := Node(self.stack))
        process = self.begin(ANN, BOB, EVE)
        backup = self.back_up_cluster()
        self.apply(f"-{ANN}", CY)
        self.cli("offboard user:eve")
        self.becomes(suppressed=1)
        node.restore(backup)
        self.assertRegex(self.outcome(f"-{BOB}"), "^PC003")
        until("the metric", lambda: process.metric("needs_repair"))
        self.assertFalse({BOB, CY} & set(self.stored()))
        self.sync("repair --yes")
        self.apply()
        self.assert_stored(CY)

    def test_a_tenant_in_a_shard_needs_no_other_shard(self):
        nodes = Dev(self.stack, str(PORTCULLIS), new_folder(), "--root-nodes=1")
        nodes.run("shard create own --nodes=2")
        nodes.run("shard create other --nodes=3")
        self.create_tenant(nodes, "--shard=own")
        process = self.begin(ANN, BOB)
        for node, row in [(nodes.nodes[2], ANN), (nodes.nodes[0], BOB)]:
            self.terminate(process)
            os.kill(node["pid"], signal.SIGKILL)
            process.start()
            self.apply(f"-{row}", CY)
        self.assert_stored(CY)

    def test_the_endpoints_follow_a_takeover_and_an_outage(self):
        first = self.begin(ANN)
        link = Proxy(self.port)
        second = self.start(f"--database=postgresql://sync@127.0.0.1:{link.port}/{self.name}")
        until("readiness", lambda: first.get("/readyz") == second.get("/readyz") == 200)
        until("the metrics", lambda: first.metric("active") and first.metric("updates_total") == 1)
        self.assertEqual(second.metric("active"), 0)
        first.child.send_signal(signal.SIGSTOP)
        self.apply(f"-{ANN}")
        until("the takeover", lambda: second.metric("active"))
        link.close()
        until("the outage", lambda: second.get("/readyz") == 503 and second.metric("errors_total"))
        self.assertEqual(second.get("/healthz"), 200)
