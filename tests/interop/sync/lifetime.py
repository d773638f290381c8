"""Scenarios from an application's first year: backlogs, migrations, copies and upgrades."""

import socket
from pathlib import Path

import psycopg
from broker.systems import Postgres, free_port
from local import until
from psycopg.types.string import StrDumperVarchar

from sync.fixtures import FOLDER, INIT, PASSWORD, Case, wait
from sync.oracle import REFUSED, SCHEMA
from sync.scenarios import ANN, BAN, BOB, CY, EVE, MEMBER, STAFF_BAN

RENAMED = SCHEMA.replace("relation owner", "relation reader: user\nrelation owner")
RENAME = "UPDATE portcullis.relationships SET relation = 'reader' WHERE relation = 'viewer'"
NESTED = SCHEMA.replace("definition folder {", "definition folder {\nrelation parent: folder")
UNBANNED = SCHEMA.replace("banned: user | group#member", "banned: user").replace("user }", "user | group#member }")
LONG = "repeat('x', 1000) || n"


class Upgrade(Case):
    def test_the_tables_of_the_last_release_are_upgraded_in_place(self):
        self.create_tenant()
        self.psql((Path(__file__).parents[2] / "releases/80c24293/sync-init.txt").read_text(), "sync")
        self.admit_application()
        limited = MEMBER.replace("staff", "eng")
        self.commit(EVE, MEMBER, limited, BOB + REFUSED)
        held = "the row may be a ban, and is suppressed because it was deleted"
        self.psql(
            f"""SELECT portcullis.begin_session('{self.name}', false);
            UPDATE portcullis.lease SET until = '-infinity';
            SELECT portcullis.record_drift('{{doc:plan,viewer,user:eve}}', 'deleted', 'it was deleted', true, false);
            SELECT portcullis.record_drift('{{group:staff,member,user:eve}}', 'deleted', 'it was deleted', true, true);
            INSERT INTO portcullis.drift VALUES ('group:eng', 'member', 'user:eve', true, 'it was limited by revision 1');
            UPDATE portcullis.changes SET queue = 'middle', refusal = '{held}' WHERE relation = 'member';
            UPDATE portcullis.changes SET queue = 'refused', refusal = 'invalid' WHERE subject = 'user:bob';
            UPDATE portcullis.sync_state SET blocked = '{held}';""",
            "sync",
        )
        self.commit(ANN)
        self.assertIn("sync init", self.attempt("status").stderr)
        self.sync("init")
        self.start()
        self.assertRegex(self.outcome(CY), f"^PC003.*{MEMBER}")
        self.becomes(state="held", held=1, suppressed=2)
        self.apply(f"-{MEMBER}", BOB)
        self.assert_stored(ANN, BOB, CY, limited)


class Lifetime(Case):
    def backlog(self, process, resource, relation, subject):
        """Queues more than fits in one write."""
        self.terminate(process)
        self.sql(
            f"INSERT INTO portcullis.relationships SELECT {resource}, '{relation}', {subject} "
            "FROM generate_series(1, 4500) n"
        )

    def assert_written_before(self, links, viewer):
        self.apply()
        log = self.cli("audit tail --records -o json -n 100").splitlines()
        written = [min(at for at, line in enumerate(log) if row in line) for row in [viewer, *links]]
        self.assertLess(max(written[1:]), written[0])

    def test_a_backlog_of_members_drains(self):
        process = self.begin(STAFF_BAN)
        self.backlog(process, "'group:staff'", "member", f"'user:' || {LONG}")
        process.start()
        self.apply(ANN)
        self.assertEqual(len(self.stored()), 4502)

    def test_a_backlog_of_links_drains_while_a_folder_is_locked(self):
        self.create_tenant()
        self.cli("lock add folder:held --reason=lawsuit")
        process = self.begin()
        self.backlog(process, f"'doc:' || {LONG}", "parent", "'folder:free'")
        process.start()
        self.apply("doc:plan#parent@folder:held", MEMBER, ANN)
        self.assertEqual(len(self.stored()), 4503)
        self.sql("DELETE FROM portcullis.relationships")
        self.apply()

    def test_a_backlog_of_nested_members_drains_while_another_group_is_locked(self):
        self.create_tenant()
        self.write_schema(UNBANNED)
        self.cli("lock add group:other#member --reason=leak")
        process = self.begin(MEMBER)
        self.backlog(process, "'group:staff'", "member", f"'user:' || {LONG}")
        self.commit("group:all#member@group:staff#member", f"-{MEMBER}")
        process.start()
        self.apply()
        self.assertEqual(len(self.stored()), 4501)

    def test_a_member_of_a_group_that_enters_a_lock_precedes_the_viewers(self):
        self.create_tenant()
        self.write_schema(UNBANNED)
        self.cli("lock add group:all#member --reason=leak")
        self.terminate(self.begin())
        others = [f"group:a{number}#member@user:bob" for number in range(30)]
        links = [MEMBER, "group:all#member@group:staff#member"]
        self.commit(links[0], EVE, *others, links[1])
        self.start(PORTCULLIS_SYNC_STEP="1")
        self.assert_written_before(links, EVE)

    def test_suppression_follows_a_row_that_moves_twice_behind_a_held_ban(self):
        self.begin(MEMBER)
        self.commit(BAN + REFUSED)
        self.becomes(state="held")
        for group in "bc":
            self.sql(f"UPDATE portcullis.relationships SET resource = 'group:{group}' WHERE relation = 'member'")
        self.assertRegex(self.outcome(), "^PC003")
        self.cli(f"relationship delete {MEMBER}")
        self.becomes(suppressed=1)
        self.assertRegex(self.outcome(f"-{BAN}"), "^PC003.*group:c")
        self.assert_stored()

    def test_a_relation_is_handed_over_with_its_relationships(self):
        self.begin(STAFF_BAN, MEMBER)
        self.sql("CALL portcullis.drop_relation('group#member', keep_relationships => true)")
        self.apply(EVE)
        self.assert_stored(STAFF_BAN, MEMBER, EVE)

    def test_a_new_relation_with_rows_is_not_dropped_while_no_process_runs(self):
        self.create_tenant()
        self.write_schema(RENAMED)
        self.terminate(self.begin(ANN))
        self.psql(self.sync("init --relation=doc#reader --print"), "sync")
        self.sql(RENAME)
        with self.assertRaisesRegex(psycopg.Error, "rows or queued changes"):
            self.sql("CALL portcullis.drop_relation('doc#reader')")

    def test_a_link_into_a_folder_that_enters_a_lock_precedes_the_viewers(self):
        self.create_tenant()
        self.write_schema(NESTED)
        self.sync("init --relation=folder#parent")
        self.cli("lock add folder:held --reason=lawsuit")
        self.terminate(self.begin())
        links = ["doc:plan#parent@folder:inner", "folder:inner#parent@folder:outer", "folder:outer#parent@folder:held"]
        others = [f"doc:a{number}#parent@folder:free" for number in range(30)]
        self.commit(links[0], ANN, *others, *links[1:])
        self.start(PORTCULLIS_SYNC_STEP="1")
        self.assert_written_before(links, ANN)

    def test_suppression_follows_a_renamed_row_unless_it_only_bans(self):
        self.create_tenant()
        self.write_schema(RENAMED)
        self.sync("init --relation=doc#reader")
        process = self.begin(ANN, BOB, CY, EVE)
        self.cli(f"relationship delete {EVE} {CY}")
        self.becomes(suppressed=2, queued=0)
        self.terminate(process)
        # The process learns of this deletion only after the row has moved twice.
        self.cli(f"relationship delete {BOB}")
        self.sql("UPDATE portcullis.relationships SET relation = 'banned' WHERE subject = 'user:cy'")
        self.sql(f"{RENAME}; UPDATE portcullis.relationships SET resource = 'doc:memo'")
        process.start()
        self.apply()
        self.assert_stored("doc:memo#reader@user:ann", "doc:memo#banned@user:cy")
        self.becomes(suppressed=2)

    def test_an_erasure_ends_the_deactivation_but_no_suppression(self):
        old, new = (f"doc:{name}#viewer@user:erased" for name in ("old", "new"))
        self.begin(old)
        self.cli("offboard user:erased")
        self.becomes(suppressed=1)
        self.cluster.run("audit erase user:erased")
        self.apply(ANN)
        self.apply(new)
        self.assert_stored(ANN, new)

    def test_a_mistyped_tenant_binds_nothing_and_a_copy_is_rebound(self):
        self.create_tenant()
        self.psql(self.sync(f"{INIT} --print"), "sync")
        self.admit_application()
        self.assertEqual(self.attempt("repair --yes --tenant=mistyped").returncode, 2)
        process = self.begin(ANN, BOB)
        self.terminate(process)
        self.assertIn("already feeds", self.attempt("init --rebind").stderr)
        original, staging = self.name, f"{self.name}-staging"
        self.cluster.run(f"tenant create {staging}")
        self.cluster.run(f"--tenant={staging} schema write {FOLDER}/schema.zed")
        self.variables["PORTCULLIS_TENANT"] = staging
        refusal = self.attempt("repair --yes").stderr
        self.assertTrue("--rebind" in refusal and f"--tenant {original}" not in refusal, refusal)
        self.sync("init --rebind")
        self.start()
        self.assertRegex(self.outcome(f"-{ANN}"), "^PC003.*another tenant")
        self.sync("repair --yes")
        self.assertEqual(self.cluster.run(f"--tenant={staging} relationship export").split(), [BOB])
        self.assert_stored(ANN, BOB)

    def test_a_relation_that_is_gone_is_ignored_and_an_empty_one_is_dropped(self):
        self.create_tenant()
        self.psql(self.sync(f"{INIT} --relation=doc#former --print"), "sync")
        self.begin(ANN, MEMBER)
        self.sync(f"{INIT} --relation=doc#former")
        self.sync("repair")
        with self.assertRaisesRegex(psycopg.Error, "rows or queued changes"):
            self.sql("CALL portcullis.drop_relation('group#member')")
        self.apply(f"-{MEMBER}")
        self.sql("CALL portcullis.drop_relation('group#member')")
        self.cli(f"relationship create {MEMBER}")
        self.apply(BOB)
        self.sync("repair")

    def test_a_repair_keeps_what_scim_may_have_written(self):
        self.begin(STAFF_BAN)
        self.cli("scim enable")
        self.cli(f"relationship create {MEMBER} {ANN}")
        self.assertIn("SCIM", self.attempt("repair --yes").stderr)
        self.assert_stored(STAFF_BAN, MEMBER)

    def test_the_application_may_add_columns_and_indexes(self):
        self.begin(ANN, EVE, MEMBER)
        names = "id name key reason action suppressed state queue ticket dropped why gives done comparison is_followed"
        columns = ", ".join(f"ADD {name} json" for name in names.split())
        self.sql(f"ALTER TABLE portcullis.relationships {columns}; CREATE INDEX ON portcullis.relationships (subject)")
        self.sync(INIT)
        self.cli("offboard user:eve")
        self.apply(f"-{ANN}", BOB, BAN)
        self.sync("repair --yes")
        self.apply(f"-{MEMBER}")
        self.sql("CALL portcullis.drop_relation('group#member')")
        self.assert_stored(BOB, BAN)

    def test_wait_takes_typed_strings(self):
        self.begin()
        app = self.enterContext(self.connect())
        app.adapters.register_dumper(str, StrDumperVarchar)
        for call in ["%s", "%s, '60s'::text", "%s, interval '60s'", "%s::xid8, '60s'"]:
            [(ticket,)] = app.execute("SELECT portcullis.ticket()").fetchall()
            app.execute(f"CALL portcullis.wait({call})", [ticket])
        self.assertRegex(wait(app, "1" * 12), "^PC004")

    def test_a_silent_host_is_skipped(self):
        self.begin()
        with socket.create_server(("127.0.0.1", silent := free_port())):
            url = f"postgresql://sync@127.0.0.1:{silent},127.0.0.1:{self.port}/{self.name}?connect_timeout=1"
            self.sync(f"status --database={url}")

    def test_only_verify_ca_with_a_given_authority_ignores_the_host(self):
        self.begin()
        url = f"postgresql://sync@db.invalid:{self.port}/{self.name}?hostaddr=127.0.0.1&sslmode="
        authority = f"--database-ca-file={FOLDER}/ca.crt"
        self.sync(f"status --database={url}verify-ca {authority}")
        for flags in [f"verify-full {authority}", f"require {authority}", "verify-ca"]:
            refused = self.attempt(f"status --database={url}{flags}", SSL_CERT_FILE=f"{FOLDER}/ca.crt")
            self.assertIn("certificate", refused.stderr, flags)

    def test_a_restore_of_the_data_alone_is_named(self):
        self.terminate(self.begin(ANN))
        self.commit(BOB)
        dump = self.server.tool("pg_dump", "--data-only", self.name)
        self.sql("DROP SCHEMA portcullis CASCADE")
        self.psql(self.sync(f"{INIT} --print"), "sync")
        self.admit_application()
        self.psql(dump, "postgres")
        self.start()
        self.assertIn("restored from a dump", self.becomes(state="needs_repair")["reason"])
        self.sync("repair --yes")
        self.apply(BOB)
        self.assert_stored(ANN, BOB)

    def test_a_long_transaction_leaves_the_state_cheap_to_read(self):
        self.begin()
        with self.connect("sync") as dump:
            dump.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
            self.sql("DO 'BEGIN FOR n IN 1..3000 LOOP UPDATE portcullis.sync_state SET step = step; END LOOP; END'")
        self.sql("VACUUM portcullis.sync_state")
        self.apply(ANN)
        app = self.enterContext(self.connect("sync"))
        app.execute("SELECT pg_stat_force_next_flush()")
        with app.transaction():
            app.execute("SELECT portcullis.progress(NULL, NULL), portcullis.status()")
            scans = "SELECT seq_scan FROM pg_stat_xact_user_tables WHERE relname = 'sync_state'"
            self.assertEqual(app.execute(scans).fetchall(), [(0,)])

    def other_server(self):
        server = Postgres(FOLDER, self.server.programs)
        self.stack.callback(server.process.stop)
        return server

    def test_a_subscriber_keeps_receiving_changes(self):
        self.server.sql("ALTER SYSTEM SET wal_level = logical")
        self.server.tool("pg_ctl", "stop", "-D", "data")
        self.server.process.stop()
        self.server.process.start()
        self.server.wait()
        self.begin(ANN)
        green = self.other_server()
        green.sql(self.sync(f"{INIT} --print"))
        self.psql("CREATE PUBLICATION everything FOR ALL TABLES", "postgres")
        source = f"host=127.0.0.1 port={self.port} dbname={self.name} user=postgres password=secret"
        green.sql(f"CREATE SUBSCRIPTION {self.name} CONNECTION '{source}' PUBLICATION everything")
        self.stack.callback(green.sql, f"DROP SUBSCRIPTION {self.name}")
        for number in range(20):
            self.apply(f"doc:d{number}#viewer@user:bob")
        until("the tables", lambda: green.sql("SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel") == "t")
        until("the rows", lambda: green.sql("SELECT count(*) FROM portcullis.relationships") == "21")

    def test_sync_continues_after_pg_upgrade(self):
        old, new = self.other_server(), self.other_server()
        old.sql(f"CREATE ROLE sync LOGIN PASSWORD $${PASSWORD}$$; CREATE ROLE app LOGIN PASSWORD 'secret'")
        old.sql(f"CREATE DATABASE {self.name} OWNER sync")
        self.port = old.port
        self.variables["PORTCULLIS_SYNC_DATABASE"] = f"postgresql://sync@127.0.0.1:{old.port},127.0.0.1:{new.port}/{self.name}"
        self.begin(ANN)
        for server in (old, new):
            server.tool("pg_ctl", "stop", "-D", "data")
            server.process.stop()
        ports = ["-p", free_port(), "-P", free_port()]
        new.tool("pg_upgrade", "-b", old.programs, "-d", old.home / "data", "-D", "data", "--no-sync", *ports)
        new.process.start()
        new.wait()
        self.port = new.port
        self.apply(BOB)
        self.assert_stored(ANN, BOB)
