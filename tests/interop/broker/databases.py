"""Runs the broker while administrators change its PostgreSQL server. Usage: databases.py PORTCULLIS PREFIX [TEST…]

PREFIX is an installation of PostgreSQL 18. Each test runs against it and against the system's server. `pgbouncer` must be installed.
"""

import functools
import json
import os
import shutil
import sys
import time
import unittest
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median
from typing import Any

from suite import FOLDER, TOOLS, Case, Database, quoted, setUpModule  # noqa: F401
from systems import Postgres, Process, free_port, run, until

AS_NOBODY: dict[str, Any] = {"user": "nobody"} if os.geteuid() == 0 else {}
LOGIN = "LOGIN PASSWORD 'secret' CREATEROLE IN ROLE pg_signal_backend"


@functools.cache
def newest() -> Path:
    return Postgres.clone(TOOLS, FOLDER)


def without_tls(db: Database) -> None:
    db.config = db.config.replace('ca-file = "ca.crt"', "")


class SystemVersion(Case):
    def programs(self) -> Path | None:
        return None

    def server(self, programs: Path | None) -> Postgres:
        server = Postgres(FOLDER, programs)
        self.addCleanup(shutil.rmtree, server.home, ignore_errors=True)
        self.addCleanup(server.process.stop)
        return server

    def begin(self, change: Callable[[Database], None] = lambda db: None) -> Database:
        def target(tenant: str) -> Database:
            server = self.server(self.programs())
            # A dump orders roles by name, so a restore gives these ids to others.
            server.sql(f"CREATE ROLE zoe LOGIN PASSWORD 'secret'; CREATE ROLE mirror {LOGIN}")
            db = Database(tenant, server)
            server.sql(f"CREATE ROLE yann LOGIN PASSWORD 'secret'; GRANT {quoted(db.role)} TO zoe, yann")
            change(db)
            return db

        (FOLDER / "postgres.password").write_text("secret")
        # Nothing in these tests may wait for the periodic comparison.
        return self.start(target, settings='reconcile-every = "1h"')[0]

    def restore(self, db: Database, programs: Path | None, *flags: str) -> None:
        """Replaces the server, and lets the broker reach the new one only when it is complete."""
        old, db.server = db.server, self.server(programs)
        dump = run(db.server.programs / "pg_dumpall", "--roles-only", *flags, env=os.environ | old.environment)
        script = dump.replace("CREATE ROLE postgres;", "")
        run(*db.server.psql("postgres"), input=script, env=os.environ | db.server.environment)
        db.proxy.target = db.server.port
        old.process.stop()

    def own(self, db: Database) -> str:
        return db.server.sql("SELECT rolname FROM pg_roles WHERE rolname LIKE 'portcullis%'")

    def test_a_restore_or_an_upgrade_ends_the_holder_s_session_and_no_other(self) -> None:
        db = self.begin()
        for flags, programs in [((), self.programs()), (("--no-comments",), self.programs()), ((), newest())]:
            grant = self.becomes(self.grant(db), "usable")
            self.broker.stop()
            self.restore(db, programs, *flags)
            hers, *others = (db.session(user) for user in ("ann", "zoe", "yann"))
            db.server.sql(f"REVOKE {quoted(db.role)} FROM zoe, yann")
            self.cli(f"revoke {grant}")
            self.broker.start()
            self.becomes(grant, "removed")
            self.assertFalse(hers.is_open() or db.has(), flags)
            self.assertTrue(all(other.is_open() for other in others), flags)
            db.server.sql(f"GRANT {quoted(db.role)} TO zoe, yann")
            until("the role to be dropped", lambda: not self.own(db))

    def test_a_member_that_could_not_be_recorded_loses_its_session_when_it_leaves(self) -> None:
        db = self.begin()
        self.becomes(self.grant(db), "usable")
        words = db.server.psql("postgres", f"COMMENT ON ROLE {self.own(db)} IS NULL; SELECT pg_sleep(600)")
        self.addCleanup(Process(FOLDER / "lock.log", *words, env=os.environ | db.server.environment).stop)
        until("the lock", lambda: db.server.sql("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"))
        db.server.sql("CREATE ROLE script LOGIN PASSWORD 'secret' IN ROLE ann")
        session = db.session("script")
        until("the failure", lambda: "cannot record the members" in self.broker.log.read_text())
        db.server.sql("REVOKE ann FROM script")
        until("the session to end", lambda: not session.is_open())

    def test_a_session_that_cannot_be_ended_holds_back_no_other(self) -> None:
        db = self.begin()
        db.server.sql("REVOKE pg_signal_backend FROM mirror; CREATE ROLE bo LOGIN PASSWORD 'secret' ROLE mirror")
        stuck, other = (self.becomes(self.grant(db, f"user:{user}"), "usable") for user in ("ann", "bo"))
        _, his, _ = (db.session(user) for user in ("ann", "bo", "ann"))
        self.cli("lock add system:db --reason r")
        self.becomes(other, "removed")
        self.assertFalse(his.is_open())
        self.assertRegex(self.state(stuck), "^not yet removed")

    def test_an_upgrade_in_place_leaves_the_broker_its_roles(self) -> None:
        db = self.begin()
        grants = [self.becomes(self.grant(db), "usable") for _ in range(3)]
        old, new = db.server, self.server(newest())
        for server in (old, new):
            server.tool("pg_ctl", "stop", "-D", "data")
            if server.tool("postgres", "-D", "data", "-C", "data_checksums") == "on":
                server.tool("pg_checksums", "--disable", "--no-sync", "data")
        new.tool("pg_upgrade", "--no-sync", "-U", "postgres", "-b", old.programs, "-d", old.home / "data", "-D", "data")
        new.process.start()
        new.wait()
        db.server, db.proxy.target = new, new.port
        session = db.session()
        self.cli(f"revoke {' '.join(grants)} --wait-targets")
        self.assertFalse(session.is_open() or db.has())
        until("the role to be dropped", lambda: not self.own(db))

    def test_access_that_a_failover_brings_back_is_removed_again(self) -> None:
        db = self.begin()
        grant = self.becomes(self.grant(db), "usable")
        standby = self.server(self.programs())
        standby.process.stop()
        shutil.rmtree(standby.home / "data")
        db.server.tool("pg_basebackup", "--no-sync", "--checkpoint=fast", "-D", standby.home / "data")
        (standby.home / "data/standby.signal").touch()
        standby.process.start()
        standby.wait()
        self.cli(f"revoke {grant} --wait-targets")
        db.proxy.target = standby.port
        db.server.process.stop()
        db.server = standby
        session = db.session()
        until("the error", lambda: "the server is a standby" in self.cli("target list"))
        standby.sql("SELECT pg_promote()")
        began = time.monotonic()
        until("the second removal", lambda: not (db.has() or session.is_open()))
        print(f"removed {time.monotonic() - began:.1f} s after the failover", file=sys.stderr)

    def test_a_holder_that_only_administers_the_role_loses_its_session(self) -> None:
        db = self.begin()
        if int(db.server.sql("SHOW server_version_num")) >= 160000:
            db.server.sql(f"GRANT {quoted(db.role)} TO ann WITH ADMIN TRUE, INHERIT FALSE, SET FALSE")
        grant = self.becomes(self.grant(db), "usable")
        session = db.session()
        self.cli(f"revoke {grant} --wait-targets")
        self.assertFalse(session.is_open() or db.has())

    def test_changes_of_the_roles_leave_no_session(self) -> None:
        db = self.begin()
        for number, change in enumerate(
            [
                "ALTER ROLE {user} RENAME TO renamed",
                "ALTER ROLE {own} RENAME TO tidied",
                "REVOKE {own} FROM {user} GRANTED BY mirror",
                "GRANT {role} TO {own}",
                "DROP ROLE {own}",
            ]
        ):
            user = f"u{number}"
            db.login(user)
            grant = self.becomes(self.grant(db, f"user:{user}"), "usable")
            session = db.session(user)
            db.server.sql(change.format(user=user, own=self.own(db), role=quoted(db.role)))
            self.cli(f"revoke {grant} --wait-targets")
            self.assertFalse(session.is_open() or db.has(user) or db.has("renamed"), change)
            until("the role to be dropped", lambda: not self.own(db))

    def test_a_former_member_of_the_holder_loses_its_session(self) -> None:
        db = self.begin(lambda db: db.login("script"))
        other = db.session("zoe")
        db.server.sql(f"REVOKE {quoted(db.role)} FROM zoe; CREATE ROLE team ROLE script, yann")
        for is_down, change in [
            (False, "REVOKE ann FROM team"),
            (True, "REVOKE ann FROM team"),
            (True, "DROP ROLE script"),
        ]:
            db.server.sql("GRANT ann TO team")
            grant = self.becomes(self.grant(db), "usable")
            former, entitled = db.session("script"), db.session("yann")
            if is_down:
                self.broker.stop()
            db.server.sql(change)
            self.cli(f"revoke {grant}")
            if is_down:
                self.broker.start()
            self.becomes(grant, "removed")
            self.assertEqual([one.is_open() for one in (former, entitled, other)], [False, True, True], change)

    def test_a_role_that_was_dropped_while_the_broker_was_down_leaves_no_session(self) -> None:
        db = self.begin()
        grant = self.becomes(self.grant(db), "usable")
        hers, other = db.session(), db.session("zoe")
        self.broker.stop()
        db.server.sql(f"DROP ROLE {self.own(db)}; REVOKE {quoted(db.role)} FROM zoe")
        self.cli(f"revoke {grant}")
        self.broker.start()
        self.becomes(grant, "removed")
        self.assertEqual((hers.is_open(), other.is_open()), (False, True))

    def test_a_failed_grant_whose_role_was_dropped_leaves_no_session(self) -> None:
        def add_failing_rule(db: Database) -> None:
            db.config = db.config.replace("}]", '}, { role = "dba", scope = "system:db", database-role = "missing" }]')

        db = self.begin(add_failing_rule)
        grants = [self.becomes(self.grant(db, user), "failed") for user in ("user:ann", "user:unknown")]
        session = db.session()
        self.broker.stop()
        db.server.sql(f"DROP ROLE {self.own(db)}")
        self.cli(f"revoke {' '.join(grants)}")
        self.broker.start()
        for grant in grants:
            self.becomes(grant, "removed")
        self.assertFalse(session.is_open())

    def test_a_role_that_is_used_again_gives_nothing_to_its_earlier_members(self) -> None:
        db = self.begin(lambda db: db.login("bo"))
        grant = self.becomes(self.grant(db), "usable")
        own = self.own(db)
        db.server.sql(f"SET ROLE {own}; SELECT lo_create(0)", "ann")
        self.cli("lock add user:ann --reason r --id l")
        self.becomes(grant, "removed")
        db.server.sql(f"SET ROLE mirror; GRANT {own} TO bo")
        self.cli("lock remove l")
        self.becomes(grant, "usable")
        self.assertEqual((db.has("ann"), db.has("bo")), (True, False))

    def test_another_login_reports_a_removal_only_if_it_has_made_it(self) -> None:
        db = self.begin()
        grant = self.becomes(self.grant(db), "usable")
        session = db.session()
        self.broker.stop()
        db.server.sql(f"CREATE ROLE successor {LOGIN}; GRANT {quoted(db.role)} TO successor WITH ADMIN OPTION")
        config = FOLDER / f"{self.tenant}.toml"
        config.write_text(config.read_text().replace('"mirror"', '"successor"'))
        self.cli(f"revoke {grant}")
        self.broker.start()
        until("the result", lambda: self.state(grant) == "removed" or "ADMIN OPTION" in self.cli("target list"))
        self.assertEqual(self.state(grant) == "removed", not db.has())
        db.server.sql("GRANT mirror TO successor")
        self.becomes(grant, "removed")
        self.assertFalse(session.is_open() or db.has())

    def test_a_pooler_in_transaction_mode(self) -> None:
        def pool(db: Database) -> None:
            port = free_port()
            self.addCleanup(db.server.pooler(port, {"mirror": "secret"}).stop)
            db.proxy.target, db.config = port, db.config.replace('ca-file = "ca.crt"', "")

        db = self.begin(pool)
        grant = self.becomes(self.grant(db), "usable")
        session = db.session()
        self.cli(f"revoke {grant} --wait-targets")
        self.assertFalse(session.is_open() or db.has())

    def test_a_self_signed_certificate_is_trusted_only_from_the_ca_file(self) -> None:
        def sign(db: Database) -> None:
            new = "openssl req -x509 -nodes -days 2 -newkey rsa:2048 -subj /CN=db -keyout server.key -out server.crt"
            run(*new.split(), cwd=db.server.home, **AS_NOBODY)
            db.server.sql("SELECT pg_reload_conf()")
            shutil.copy(FOLDER / "ca.crt", FOLDER / "pinned.crt")
            db.config = db.config.replace("ca.crt", "pinned.crt")

        db = self.begin(sign)
        self.assertIn("put the server's own certificate in `ca-file`", self.cli("target list"))
        self.broker.stop()
        shutil.copy(db.server.home / "server.crt", FOLDER / "pinned.crt")
        self.broker.start()
        self.becomes(self.grant(db), "usable")
        self.broker.stop()
        expire = "openssl x509 -in server.crt -signkey server.key -days 0 -out server.crt"
        run(*expire.split(), cwd=db.server.home, **AS_NOBODY)
        db.server.sql("SELECT pg_reload_conf()")
        shutil.copy(db.server.home / "server.crt", FOLDER / "pinned.crt")
        written = int(time.time())
        until("the expiry", lambda: time.time() > written + 1)
        self.broker.start()
        until("the error", lambda: "renew it" in self.cli("target list"))

    def test_the_statements_of_a_mass_removal_do_not_grow_with_it(self) -> None:
        db, sizes, statements = self.begin(without_tls), json.loads(os.environ.get("REMOVALS", "[5, 200]")), []
        db.server.sql(
            f"DO $$ BEGIN FOR n IN 1..{sizes[-1]} LOOP EXECUTE format('CREATE ROLE u%s LOGIN', n); END LOOP; END $$"
        )
        for size in sizes:
            with ThreadPoolExecutor(4) as pool:
                grants = list(pool.map(lambda n: self.grant(db, f"user:u{n + 1}"), range(size)))
            until("the access", lambda n=size: db.count() == n)
            self.becomes(grants[-1], "usable")
            db.proxy.sent, began = b"", time.monotonic()
            self.cli("lock add system:db --reason r --id l")
            until("the reports", lambda: not self.cli("-o json target grants db"))
            print(f"{size} removals took {time.monotonic() - began:.2f} s", file=sys.stderr)
            statements.append(db.proxy.sent.split(b"DROP ROLE")[0].count(b"lock_timeout"))
            self.assertEqual((db.count(), db.proxy.sent.count(b"REVOKE ")), (0, 1))
            until("the roles to be dropped", lambda: not self.own(db))
            print(f"their roles were dropped after {time.monotonic() - began:.2f} s", file=sys.stderr)
            self.cli(f"revoke {' '.join(grants[:1000])}")
            if size != sizes[-1]:
                self.cli("lock remove l")
        self.assertLess(statements[1], 3 * statements[0])

    def test_a_removal_reads_back_only_its_own_role(self) -> None:
        db = self.begin(without_tls)
        grant = self.becomes(self.grant(db), "usable")
        own = self.own(db).encode()
        self.cli(f"revoke {grant} --wait-targets")
        self.assertIn(own, db.proxy.sent.split(b"REVOKE ")[1].split(b"lock_timeout")[1])

    def measure_revocations_by_id(self) -> None:
        """Prints the time from the first `revoke` until all grants read as removed. It runs only when it is named."""
        db, medians = self.begin(), []
        db.server.sql("DO $$ BEGIN FOR n IN 0..1999 LOOP EXECUTE format('CREATE ROLE u%s LOGIN', n); END LOOP; END $$")
        for size in (50, 2000):
            times = [self.time_revocations(db, size) for _ in range(int(os.environ.get("ROUNDS", "3")))]
            medians.append(median(times))
            print(f"{size} revocations: {' '.join(f'{one:.3f}' for one in times)} s", file=sys.stderr)
        print(f"{db.server.sql('SHOW server_version')}: ratio {medians[1] / medians[0]:.1f}", file=sys.stderr)

    def time_revocations(self, db: Database, size: int) -> float:
        # Each wait has a time limit, and thousands of roles take minutes to create or drop.
        for left in range(size - 50, -1, -50):
            until("the earlier roles to be dropped", lambda n=left: len(self.own(db).split()) <= n)
        with ThreadPoolExecutor(4) as pool:
            grants = list(pool.map(lambda n: self.grant(db, f"user:u{n}"), range(size)))
        for added in range(50, size + 1, 50):
            until("the access", lambda n=added: db.count() >= n)
        until("the reports", lambda: "not yet" not in self.cli("target grants db"))
        calls = [f"revoke {' '.join(grants[at : at + 1000])} --wait-targets" for at in range(0, size, 1000)]
        db.proxy.sent, began = b"", time.monotonic()
        with ThreadPoolExecutor() as pool:
            list(pool.map(self.cli, calls))
        took = time.monotonic() - began
        self.assertEqual(db.count(), 0)
        return took


class Version18(SystemVersion):
    def programs(self) -> Path:
        return newest()


if __name__ == "__main__":
    unittest.main(argv=[sys.argv[0], "-v", *sys.argv[3:]], warnings="ignore")
