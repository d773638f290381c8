"""Scenarios in which an operator or an administrator acts beside a running process."""

import json
import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import psycopg
from broker.systems import Process, attempt, free_port
from local import Dev, until

from sync.fixtures import (
    FOLDER,
    INIT,
    PORTCULLIS,
    Case,
    Node,
    cluster,
    new_folder,
    request,
    wait,
    write,
)
from sync.oracle import REFUSED, SCHEMA
from sync.scenarios import ANN, BAN, BOB, EVE, MEMBER, STAFF_BAN


class Interference(Case):
    def test_a_ban_that_a_grant_turns_into_access_is_not_restored(self):
        self.create_tenant()
        schema = SCHEMA.replace("viewer: user | group#member", "viewer: user").replace("* | group#member", "*")
        self.write_schema("use grants" + schema.replace("relation owner", "permission edit = granted\nrelation owner"))
        self.begin(ANN, MEMBER)
        self.cli("role create editor --permission=doc#edit")
        self.cli("grant group:staff#member editor doc:plan")
        self.cli("offboard user:eve")
        self.apply(f"-{ANN}")
        self.assert_stored()

    def test_a_deactivated_subjects_row_that_bans_others_fails_every_wait(self):
        self.create_tenant()
        schema = SCHEMA.replace("user {}", "user { relation blocked: user }")
        self.write_schema(schema.replace("- banned", "- (banned + owner->blocked)\npermission edit = owner"))
        self.sync("init --relation=doc#owner --relation=user#blocked")
        block, owner = "user:eve#blocked@user:bob", "doc:plan#owner@user:eve"
        self.begin(block)
        self.cli("deactivation add user:eve")
        self.apply(ANN)
        self.assertRegex(self.outcome(owner, BOB), "^PC002")
        self.assert_stored(block, ANN, BOB)
        self.assertRegex(self.outcome(), f"^PC003.*{owner}")
        self.assertRegex(self.attempt("repair --yes").stdout, f"undecided +{owner}")
        self.apply(f"-{owner}")
        self.assert_stored(block, ANN, BOB)

    def test_a_deactivated_subjects_membership_holds_nothing(self):
        everyone, bob = "doc:plan#viewer@user:*", MEMBER.replace("eve", "bob")
        self.begin(STAFF_BAN, bob)
        self.cli("deactivation add user:eve")
        self.apply(ANN)
        self.assertRegex(self.outcome(MEMBER, everyone), "^PC002")
        self.apply(f"-{ANN}", f"-{bob}")
        self.sync("repair --yes --revive")
        self.assert_stored(STAFF_BAN, everyone)
        self.cli(f"relationship create {MEMBER}")
        self.becomes(state="ok", suppressed=0)

    def test_a_deactivated_subjects_row_that_bans_under_an_older_model_fails_every_wait(self):
        def post(path, body):
            with request(self.cluster.nodes[0]["http"], path, body) as response:
                self.assertEqual(response.status, 201)
                return json.load(response)

        def define(name, direct, **computed):
            users = {"directly_related_user_types": [{"type": "user"}]}
            relations = {relation: {"this": {}} for relation in direct} | computed
            return {"type": name, "relations": relations, "metadata": {"relations": dict.fromkeys(direct, users)}}

        self.use(cluster(1))
        store = self.variables["PORTCULLIS_TENANT"] = post("/stores", {"name": "sync"})["id"]
        viewer = {"computedUserset": {"relation": "viewer"}}
        blocked = {"tupleToUserset": {"tupleset": {"relation": "owner"}, "computedUserset": {"relation": "blocked"}}}
        for view in [{"difference": {"base": viewer, "subtract": blocked}}, viewer]:
            types = [define("user", ["blocked"]), define("doc", ["owner", "viewer"], view=view)]
            post(f"/stores/{store}/authorization-models", {"schema_version": "1.1", "type_definitions": types})
        self.sync("init --relation=doc#owner --relation=doc#viewer --relation=user#blocked")
        self.admit_application()
        self.cluster.run(f"--tenant={store} deactivation add user:eve")
        self.start()
        self.apply("user:eve#blocked@user:ann")
        self.assertRegex(self.outcome("doc:plan#owner@user:eve", ANN), "^PC002")
        self.assertIn(ANN, self.cluster.run(f"--tenant={store} relationship export"))
        self.assertRegex(self.outcome(), "^PC003.*owner")

    def test_a_stray_relationship_admits_no_row_of_an_offboarded_subject(self):
        self.begin(MEMBER)
        self.cli("offboard user:eve")
        self.cli(f"relationship create {EVE}")
        self.apply(f"-{MEMBER}", ANN)
        self.assertRegex(self.outcome(MEMBER), "^PC002")
        self.assert_stored(ANN, EVE)

    def test_a_suppressed_membership_fails_wait_only_while_its_subject_is_active(self):
        self.begin(MEMBER, BOB)
        self.cli(f"relationship delete {MEMBER}")
        self.assertIn(MEMBER, str(self.becomes(state="held", held=0)["heldRows"]))
        self.assertRegex(self.outcome(STAFF_BAN, ANN), f"^PC003.*{MEMBER}")
        self.assert_stored(STAFF_BAN, ANN, BOB)
        self.cli("deactivation add user:eve")
        self.apply(f"-{BOB}")

    def test_a_lock_makes_no_suppressed_row_a_ban(self):
        self.create_tenant()
        self.write_schema(SCHEMA.replace("banned: user | group#member", "banned: user"))
        self.cli("lock add group:staff#member --reason=leak")
        self.begin(MEMBER)
        self.cli(f"relationship delete {MEMBER}")
        self.apply(ANN)
        self.becomes(state="ok", suppressed=1)

    def test_a_ban_with_invalid_utf8_fails_in_its_transaction(self):
        self.begin(ANN)
        with self.assertRaisesRegex(Exception, "UTF-8"):
            self.apply(STAFF_BAN.replace("staff", "%ED%A0%80"))

    def test_reviving_skips_an_offboarded_subject(self):
        other = MEMBER.replace("eve", "bob")
        self.begin(MEMBER, other)
        self.cli("offboard user:eve")
        self.sync("repair --yes --revive")
        self.apply(f"-{other}")
        self.assert_stored()

    def test_a_limited_row_is_named_once_it_may_be_a_ban(self):
        schema = """use expiration
            definition user {}
            definition group { relation member: user | user with expiration }
            definition doc { relation viewer: group#member
                relation banned: user
                permission view = viewer - banned }"""
        self.create_tenant()
        self.write_schema(schema)
        self.sync("init --relation=group#member")
        self.admit_application()
        self.start()
        self.apply(MEMBER)
        self.cli(f"relationship touch {MEMBER}[expiration:2099-01-01T00:00:00Z]")
        self.becomes(state="ok", drift=1)
        self.write_schema(schema.replace("banned: user", "banned: group#member"))
        self.assertIn(MEMBER, self.becomes(state="held", drift=1)["reason"])

    def test_row_level_security_hides_no_ban(self):
        self.begin(EVE)
        self.sql("CREATE POLICY application ON portcullis.relationships TO app USING (true)")
        self.sql("ALTER TABLE portcullis.relationships ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY")
        self.assertRegex(self.outcome(BAN, timeout="1s"), "^PC001")
        until("the cause", lambda: "row-level security" in self.log.read_text())
        self.sql("ALTER TABLE portcullis.relationships NO FORCE ROW LEVEL SECURITY")
        self.apply()
        self.assert_stored(EVE, BAN)

    @contextmanager
    def paused_announcements(self):
        # The announcement of a batch waits for this lock, while its classification goes ahead.
        self.sql(
            "CREATE FUNCTION pause() RETURNS trigger LANGUAGE plpgsql AS "
            "'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END';"
            "CREATE TRIGGER pause AFTER UPDATE OF writer ON portcullis.sync_state EXECUTE FUNCTION pause()"
        )
        with self.connect() as holder:
            holder.execute("SELECT pg_advisory_lock(1)")
            yield

    def await_announcement(self):
        until("the batch", lambda: self.sql("SELECT 1 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted"))

    def test_a_write_during_a_batch_is_not_forgotten(self):
        self.begin(ANN)
        with self.paused_announcements():
            self.commit(BOB, f"-{BOB}", f"-{ANN}")
            self.await_announcement()
            self.cli(f"relationship create {BOB}")
        self.apply()
        self.assert_stored()

    def test_a_dry_run_interrupts_nothing_and_a_repair_leaves_the_process_active(self):
        self.begin(ANN)
        holder = self.sql("SELECT holder FROM portcullis.sync_state")
        self.cli(f"relationship delete {ANN}")
        self.assertIn("1 stay suppressed", self.sync("repair --dry-run"))
        self.assertEqual(self.sql("SELECT holder FROM portcullis.sync_state"), holder)
        with self.connect() as app:
            self.assertEqual(app.execute("SELECT subject FROM portcullis.drift").fetchall(), [("user:ann",)])
        self.sync("repair --yes --revive")
        self.assertEqual(self.status()["state"], "ok")

    def test_init_names_the_missing_privilege(self):
        self.create_tenant()
        self.server.sql(f"ALTER DATABASE {self.name} OWNER TO postgres")
        self.assertIn("`CREATE` on the database", self.attempt(INIT).stderr)

    def test_a_large_middle_step_is_split_once_and_only_with_consent(self):
        self.begin(ANN)
        self.sql(
            "INSERT INTO portcullis.relationships SELECT 'group:' || repeat('g', 1000) || n, 'member', "
            "'user:' || repeat('u', 1000) FROM generate_series(1, 2200) n"
        )
        self.assertRegex(self.outcome(f"-{ANN}", BOB), "^PC002.*--allow-split")
        self.assertEqual(self.attempt("repair --yes").returncode, 1)
        self.assert_stored()
        self.sync("repair --yes --allow-split")
        self.assertEqual(len(self.stored()), 2201)
        self.sql("DELETE FROM portcullis.relationships")
        self.assertRegex(self.outcome(), "^PC003.*--allow-split")

    def test_a_move_after_a_restore_revives_no_fencing_token(self):
        def call(method, **body):
            path = f"/portcullis.v1.Relationships/{method}"
            with request(node.nodes[0]["http"], path, {"tenant": self.name} | body) as response:
                return json.load(response)

        def acquire():
            return call("AcquireFencingToken", name="directory")["precondition"]

        def write(token):
            updates = [{"operation": "OPERATION_TOUCH", "relationship": EVE}]
            return call("WriteRelationships", updates=updates, options={"preconditions": [token]}).get("code", "ok")

        self.create_tenant(node := Node(self.stack))
        # The tokens must be ahead of the destination's log.
        for _ in range(30):
            replaced = acquire()
        backup = self.back_up_cluster()
        lost = acquire()
        node.restore(backup)
        node.run("shard create own --nodes=1")
        for shard in ["own", "root"]:
            node.run(f"tenant move {self.name} --to {shard}")
            before = write(replaced)
            replaced = acquire()
            self.assertEqual([before, write(lost), write(replaced)], [*["failed_precondition"] * 2, "ok"])

    def test_a_running_process_notices_a_move(self):
        self.create_tenant(node := Node(self.stack))
        self.begin(ANN, BOB)
        node.run("shard create own --nodes=1")
        # The second destination has the longer log, so the revisions do not show that move.
        for shard, row in [("own", ANN), ("root", BOB)]:
            node.run(f"tenant move {self.name} --to {shard}")
            # Without a write, only the watch can tell.
            self.assertIn("moved", self.becomes(state="needs_repair")["reason"])
            self.assertRegex(self.outcome(f"-{row}"), "^PC003")
            self.assertNotIn(row, self.stored())
            self.sync("repair --yes")
            self.apply()

    def test_a_replay_tells_an_offboarding_from_a_deletion(self):
        process = self.begin(STAFF_BAN, *(MEMBER.replace("eve", name) for name in ["eve", "bob", "cy"]))
        self.cli("deactivation add user:cy")
        self.apply(ANN)
        self.terminate(process)
        self.cli("offboard user:bob")
        self.cli("offboard user:cy")
        process.start()
        self.apply(f"-{ANN}", EVE)
        self.terminate(process)
        self.cli(f"relationship delete {MEMBER}")
        self.cli("deactivation add user:eve")
        process.start()
        self.apply(f"-{EVE}")
        self.cli("deactivation remove user:eve")
        self.assertRegex(self.outcome(ANN), "^PC003.*it was deleted")
        self.assert_stored(STAFF_BAN, ANN)

    def command(self, *words):
        return attempt(PORTCULLIS, *words, env=os.environ | self.variables)

    def test_the_recipes_for_a_reactivation_lift_no_ban(self):
        rows = [MEMBER, STAFF_BAN, "doc:plan#viewer@user:*"]
        self.begin(*rows)
        for is_withheld in [False, True]:
            self.cli("offboard user:eve")
            self.becomes(suppressed=1)
            if is_withheld:
                self.apply(f"-{MEMBER}")
                self.assertRegex(self.outcome(MEMBER), "^PC002")
            blocks = (Path(__file__).parents[3] / "docs/operate/sync.md").read_text().split("```")
            [recipe] = [block for block in blocks if "--id returning" in block]
            for line in recipe.splitlines()[1:]:
                self.cli(line.split("  #")[0].removeprefix("portcullis "))
                self.assertIn("DENY", self.command("check", "user:eve", "view", "doc:plan").stdout, line)
            self.becomes(state="ok", suppressed=0, queued=0)
            self.assert_stored(*rows)

    def test_a_misspelt_relation_of_a_migration_stops_all_but_removals(self):
        misspelt = BAN.replace("banned", "baned")
        process = self.begin(ANN)
        self.terminate(process)
        self.psql(self.sync("init --relation=doc#baned --print"), "sync")
        self.commit(EVE, misspelt, f"-{ANN}")
        process.start()
        self.assertRegex(self.outcome(), "^PC003.*no relation `doc#baned`")
        self.assertIn("no relation `doc#baned`", self.attempt("repair --yes").stderr)
        self.assert_stored()
        self.commit(BAN)
        self.psql("CALL portcullis.drop_relation('doc#baned')", "sync")
        self.sync("repair --yes")
        self.settle()
        self.assert_stored(EVE, BAN)

    def test_dropping_a_relation_keeps_another_writer_s_relationships(self):
        self.create_tenant()
        self.cli(f"relationship touch {MEMBER}")
        self.cli("scim enable")
        self.sync("init --relation=doc#viewer --relation=doc#banned")
        self.admit_application()
        self.start()
        self.apply(EVE, STAFF_BAN)
        self.psql(self.sync("init --relation=group#member --print"), "sync")
        self.assertRegex(self.outcome(MEMBER), "^PC00.*SCIM writes")
        self.psql("CALL portcullis.drop_relation('group#member')", "sync")
        self.sync("repair --yes")
        self.settle()
        self.assert_stored(EVE, STAFF_BAN, MEMBER)

    def test_every_writer_of_a_suppressed_row_keeps_failing(self):
        self.begin()
        app = self.enterContext(self.connect())
        tickets = [self.commit(EVE + REFUSED)]
        self.assertRegex(wait(app, tickets[0]), "^PC002")
        self.cli("deactivation add user:eve")
        self.becomes(suppressed=1, queued=0)
        tickets += [self.commit(EVE), self.commit(EVE)]
        self.apply(ANN)
        self.assertEqual([wait(app, ticket)[:5] for ticket in tickets], ["PC002"] * 3)
        self.apply(f"-{EVE}")
        self.assertEqual(self.sql("SELECT * FROM portcullis.suppressed_writes"), [])

    def test_a_relation_beside_a_misspelt_one_cannot_be_dropped(self):
        self.create_tenant()
        self.psql(self.sync(f"{INIT} --relation=doc#baned --print"), "sync")
        self.admit_application()
        self.commit(BAN, BAN.replace("banned", "baned"))
        self.start()
        self.becomes(state="needs_repair", active=True)
        with self.assertRaisesRegex(psycopg.Error, "cannot be dropped"):
            self.sql("CALL portcullis.drop_relation('doc#banned')")

    def test_a_repair_refuses_another_cluster_than_that_of_the_process(self):
        other = Node(self.stack)
        other.run(f"tenant create {self.name}")
        self.begin(ANN)
        other.run(f"--tenant={self.name} schema write {FOLDER}/schema.zed")
        self.assertIn("give the endpoint", self.attempt("repair --yes", **other.variables).stderr)
        self.settle()

    def test_a_repair_lists_every_deletion_that_may_lift_a_ban(self):
        self.create_tenant()
        viewers = [f"doc:a{number}#viewer@user:ann" for number in range(150)]
        bans = [f"doc:z{number}#banned@user:eve" for number in range(150)]
        self.cli("relationship create", *viewers, *bans)
        self.init()
        listed = self.attempt("repair --dry-run").stdout
        self.assertEqual([ban for ban in bans if ban not in listed], [])
        self.assertIn("and 50 more", listed)

    def test_a_repair_holds_no_membership_that_expired_long_ago(self):
        self.create_tenant()
        self.write_schema(SCHEMA.replace("member: user", "member: user | user with expiration"))
        self.begin(STAFF_BAN, MEMBER + "[expiration:2001-01-01T00:00:00Z]")
        self.cli("offboard user:eve")
        self.sync("repair")
        self.apply(ANN)

    def test_a_batch_does_not_recreate_what_it_has_seen_deleted(self):
        self.begin(ANN + "[expiration:2090-01-01T00:00:00Z]")
        with self.paused_announcements():
            self.commit(ANN + "[expiration:2080-01-01T00:00:00Z]")
            self.await_announcement()
            self.cli(f"relationship delete {ANN}")
            # After this silence, the process asks its watch before it writes.
            time.sleep(1)
        self.settle()
        self.assertNotIn("2080", self.cli("audit tail --records -o json"))

    def test_a_standby_without_the_right_to_write_is_not_ready(self):
        self.create_tenant(Dev(self.stack, str(PORTCULLIS), new_folder(), "--secure", "--nodes=1"))
        self.begin(ANN)
        self.cluster.run(f"--tenant=system grant service:sync reader tenant:{self.name}")
        del self.variables["PORTCULLIS_API_KEY_FILE"]
        standby = self.start(PORTCULLIS_API_KEY=self.cluster.key("service:sync"))
        until("an attempt", lambda: standby.metric("errors_total") or standby.metric("ready"))
        self.assertEqual(standby.get("/readyz"), 503)

    def test_a_promoted_standby_trusts_no_earlier_session(self):
        process = self.begin(BOB)
        port = free_port()
        self.server.tool("pg_basebackup", "--no-sync", "--checkpoint=fast", "-R", "-D", self.name)
        flags = f"-D {self.name} -h 127.0.0.1 -p {port} -F -c unix_socket_directories=".split()
        program = self.server.programs / "postgres"
        standby = Process(FOLDER / "standby.log", program, *flags, stop_with=signal.SIGQUIT, **self.server.options)
        self.stack.callback(standby.stop)
        self.port = port
        fresh = "SELECT holder, step FROM portcullis.sync_state WHERE watched_at > pg_postmaster_start_time()"
        until("the standby", lambda: attempt(self.server.programs / "pg_isready", "-h127.0.0.1", f"-p{port}").returncode == 0)
        until("a heartbeat", lambda: self.sql(fresh))
        process.stop()
        self.server.tool("pg_ctl", "promote", "-D", self.name)
        self.assertRegex(self.outcome(timeout="100ms"), "^PC001")
        [(holder, step)] = self.sql(fresh)
        [(comparison,)] = self.sql("UPDATE portcullis.sync_state SET comparison = gen_random_uuid() RETURNING comparison")
        with self.assertRaisesRegex(psycopg.Error, "out of date"):
            self.sql(f"SELECT portcullis.repair('{comparison}', server_started, false, false) FROM portcullis.sync_state")
        with self.assertRaisesRegex(psycopg.Error, "the database has changed"):
            self.sql(f"SELECT portcullis.advance('{holder}', {step}, {step})")

    def test_a_crash_of_the_server_ends_the_session(self):
        self.begin(BOB).stop()
        [(holder, step)] = self.sql("SELECT holder, step FROM portcullis.sync_state")
        with self.connect() as connection:
            os.kill(connection.info.backend_pid, signal.SIGKILL)

        def is_refused():
            statement = f"\\c {self.name}", f"SELECT portcullis.advance('{holder}', {step}, {step})"
            environment = os.environ | self.server.environment
            return "the database has changed" in attempt(*self.server.psql("postgres", *statement), env=environment).stderr

        until("the refusal", is_refused)

    def test_init_waits_for_a_transaction_without_a_deadlock(self):
        self.begin(ANN)
        with self.connect() as connection, ThreadPoolExecutor() as pool:
            with connection.transaction():
                connection.execute("LOCK TABLE portcullis.relationships IN ROW EXCLUSIVE MODE")
                init = pool.submit(self.attempt, INIT)
                until("init to wait", lambda: self.sql("SELECT 1 FROM pg_locks WHERE NOT granted"))
                write(connection, f"-{ANN}")
            self.assertEqual(init.result().returncode, 0, init.result())
            # A dump holds such a lock.
            with self.connect("sync") as reader, reader.transaction():
                reader.execute("SELECT FROM portcullis.desired")
                self.assertIn("a long transaction", self.attempt(INIT).stderr)
        self.apply(BOB)
        self.assert_stored(BOB)
