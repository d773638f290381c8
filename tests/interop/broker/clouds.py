"""Runs the broker against mocks of AWS and Kubernetes that fail as documented. Usage: clouds.py PORTCULLIS TOOLS [TEST…]"""

import signal
import sys
import unittest
from types import SimpleNamespace

from mocks import HOME, OTHER, Aws, Rbac, denies, status
from suite import FOLDER, PORTCULLIS, Case, setUpModule  # noqa: F401
from systems import Process, attempt, free_port, run, until


def use_key_of(account):
    (FOLDER / "new.credentials").write_text(f"[default]\naws_access_key_id = {account}\naws_secret_access_key = x\n")
    (FOLDER / "new.credentials").replace(FOLDER / "mock.credentials")


class MockCase(Case):
    def fails_with(self, text):
        until(f"the error `{text}`", lambda: text in self.cli("target list"))


class Iam(MockCase):
    def begin(self, role=f"{HOME}:role/deploy", rule="", settings=""):
        aws, self.listener = Aws(), free_port()
        use_key_of(HOME)
        config = f"""
            [listener]
            address = "127.0.0.1:{self.listener}"
            [aws.aws]
            role-arn = "arn:aws:iam::{role}"
            region = "eu-west-1"
            sts-endpoint = "{aws.url}"
            iam-endpoint = "{aws.url}"
            credentials-file = "mock.credentials"
            [[aws.aws.rules]]
            role = "dba"
            scope = "system:aws"
            {rule}
        """
        self.aws, self.target = aws, SimpleNamespace(name="aws", proxy=aws, config=config)
        self.start(lambda _: self.target, settings=f'reconcile-every = "1s"\n{settings}')
        return aws

    def session(self, grant):
        return self.fetch(self.becomes(grant, "usable"))

    def fetch(self, grant):
        line = f"aws-credentials aws --broker http://127.0.0.1:{self.listener} --grant {grant}"
        run(PORTCULLIS, *line.split(), "--api-key-file", self.key("user:ann"))
        return self.aws.sessions[-1]

    def restart(self):
        """Starts the stopped broker, and waits until it has acted on a read."""
        self.aws.writes, self.aws.reads = [], 0
        self.broker.start()
        until("three reads", lambda: self.aws.reads >= 3)

    def test_a_role_of_another_account_is_refused(self):
        aws = self.begin(f"{OTHER}:role/deploy")
        self.assertEqual(aws.writes, [])
        self.becomes(self.grant(self.target), f"not yet usable (the broker's key is of the account `{HOME}`")

    def test_the_holder_is_told_of_the_wrong_account(self):
        self.begin(f"{OTHER}:role/deploy")
        self.assertRaisesRegex(AssertionError, f"use a key of `{OTHER}`", self.fetch, self.grant(self.target))

    def test_a_trust_policy_may_restrict_session_names(self):
        aws = self.begin()
        aws.trusted_names = "[0-9a-f]{12}-s[0-9a-f]{31}-.*ann"
        self.broker.stop()
        _, grant, _ = (self.grant(self.target, f"user:{name}") for name in ("bo", "ann", "cy"))
        self.broker.start()
        self.becomes(grant, ("usable", "failed"))
        self.fetch(grant)
        self.assertEqual([denies(aws.policies[HOME], one) for one in aws.sessions], [True, False])

    def test_throttled_reads_do_not_stop_a_revocation(self):
        aws = self.begin()
        session = self.session(grant := self.grant(self.target))
        aws.throttles_reads, reads = True, aws.reads
        until("a failed read", lambda: aws.reads > reads + 1)
        self.cli(f"revoke {grant}")
        until("the denial", lambda: denies(aws.policies[HOME], session))
        aws.throttles_reads = False
        self.becomes(grant, "removed")

    def test_a_failed_revocation_is_retried_while_reads_are_throttled(self):
        aws = self.begin()
        session = self.session(grant := self.grant(self.target))
        aws.throttles_reads = True
        self.fails_with("Throttling")
        aws.delays = "PutRolePolicy"
        self.cli(f"revoke {grant}")
        until("the denial", lambda: denies(aws.policies[HOME], session))
        self.assertTrue(aws.delayed)

    def test_a_grant_with_max_uses_causes_a_warning(self):
        self.begin()
        self.becomes(self.grant(self.target, "user:bo"), "usable")
        self.cli("entitlement create e --role dba --scope system:aws --who user:ann --max 1h --max-uses 1")
        self.cli(f"--api-key-file {self.key('user:ann')} request create e --id once")
        self.becomes("once", "usable")
        self.assertEqual(self.broker.log.read_text().count("targets consume no uses"), 1)

    def test_a_policy_that_an_operator_replaced_is_kept(self):
        aws = self.begin()
        self.session(self.grant(self.target))
        aws.policies[HOME] = foreign = '{"Statement":[{"Sid":"Incident","Effect":"Deny","Action":"*","Resource":"*"}]}'
        self.fails_with("not the broker's")
        aws.throttles_reads = True
        self.fails_with("Throttling")
        self.assertEqual(aws.policies[HOME], foreign)

    def test_a_late_policy_does_not_outlive_a_removal(self):
        self.overwrites_a_late_policy(restarts=False)

    def test_a_late_policy_of_an_earlier_process_does_not_outlive_a_removal(self):
        self.overwrites_a_late_policy(restarts=True)

    def test_a_late_policy_is_overwritten_while_reads_are_throttled(self):
        aws = self.begin()
        session = self.session(grant := self.grant(self.target))
        aws.delays = "PutRolePolicy"
        self.becomes(self.grant(self.target), "usable")
        aws.throttles_reads = True
        self.cli(f"revoke {grant}")
        until("the denial", lambda: denies(aws.policies[HOME], session))
        aws.answer(*aws.delayed.pop())
        until("the second denial", lambda: denies(aws.policies[HOME], session))

    def overwrites_a_late_policy(self, restarts):
        aws = self.begin()
        session = self.session(grant := self.grant(self.target))
        aws.delays = "PutRolePolicy"
        self.becomes(self.grant(self.target), "usable")
        if restarts:
            self.broker.stop()
            self.broker.start()
        self.cli(f"revoke {grant}")
        until("the denial", lambda: denies(aws.policies[HOME], session))
        aws.stale = aws.policies[HOME]
        aws.answer(*aws.delayed.pop())
        self.becomes(grant, "removed")
        self.assertTrue(denies(aws.policies[HOME], session))

    def test_variables_in_an_old_policy_version_cause_a_warning(self):
        (FOLDER / "old.json").write_text('{"Version":"2008-10-17","Statement":{"Resource":"${aws:userid}"}}')
        self.begin(rule='session-policy-file = "old.json"')
        self.assertIn("treats variables as plain text", self.broker.log.read_text())

    def test_a_key_that_was_rotated_to_another_account_confirms_no_revocation(self):
        aws = self.begin()
        session = self.session(grant := self.grant(self.target))
        use_key_of(OTHER)
        self.cli(f"revoke {grant}")
        self.fails_with(OTHER)
        self.assertRegex(self.state(grant), "^not yet removed")
        self.assertEqual(aws.policies[OTHER], "")
        use_key_of(HOME)
        self.becomes(grant, "removed")
        self.assertTrue(denies(aws.policies[HOME], session))

    def test_a_stale_read_revives_no_session_and_a_restart_ends_none(self):
        aws = self.begin()
        kept, revoked = self.session(self.grant(self.target)), self.session(grant := self.grant(self.target))
        aws.stale = aws.policies[HOME]
        self.cli(f"revoke {grant} --wait-targets")
        for is_cut_off in (False, True):
            self.broker.stop()
            self.link.is_silent = is_cut_off
            self.restart()
            for document in (*aws.writes, aws.policies[HOME]):
                self.assertEqual((denies(document, revoked), denies(document, kept)), (True, False))

    def test_a_stale_read_confirms_no_removal(self):
        aws = self.begin()
        aws.stale = aws.policies[HOME]
        session = self.session(grant := self.grant(self.target))
        self.broker.stop()
        self.cli(f"revoke {grant}")
        self.link.is_silent = True
        self.restart()
        self.link.heal()
        self.becomes(grant, "removed")
        self.assertTrue(denies(aws.policies[HOME], session))

    def test_a_broker_that_never_reaches_the_cluster_ends_requested_access_and_revives_none(self):
        aws = self.begin(settings='max-silence = "5s"')
        self.cli("entitlement create e --role dba --scope system:aws --who user:ann --max 1h")
        self.cli(f"--api-key-file {self.key('user:ann')} request create e --id requested")
        requested, revoked = self.session("requested"), self.session(grant := self.grant(self.target))
        aws.stale = aws.policies[HOME]
        self.cli(f"revoke {grant} --wait-targets")
        self.broker.stop()
        self.link.is_silent = True
        self.restart()
        until("the denial", lambda: denies(aws.policies[HOME], requested))
        self.assertTrue(all(denies(document, revoked) for document in aws.writes))
        self.link.heal()
        until("the access to return", lambda: not denies(aws.policies[HOME], requested))

    def test_a_transient_error_does_not_reach_the_holder(self):
        aws = self.begin()
        self.session(grant := self.grant(self.target))
        for error in [(400, "Throttling"), (400, "ThrottlingException"), (503, "ServiceUnavailable")]:
            aws.errors = [error]
            self.session(grant)
        aws.errors = [(403, "AccessDenied")]
        self.assertRaisesRegex(AssertionError, "AccessDenied", self.session, grant)

    def test_a_session_policy_arrives_as_it_was_written(self):
        statement = r'{"Sid":"a \" ]\\","Resource":["\u017c\/é","ż😀"],"Condition":{"N":{"n":1.10},"N":{"m":1e3}}}'
        document = f'{{"Version":"2008-10-17","Id":"x","Statement":[{statement}]}}'
        (FOLDER / "exact.json").write_text(document.replace(":", " :\n "), encoding="utf-8")
        self.begin(rule='session-policy-file = "exact.json"')
        sent = self.session(self.grant(self.target))["Policy"]
        self.assertEqual(sent, document.replace("ż😀", r"\u017c\ud83d\ude00"))

    def test_each_rule_limits_its_own_sessions(self):
        self.begin(rule='[[aws.aws.rules]]\nrole = "dba"\nscope = "system:eks"\nmax-session = "15m"')
        for scope, seconds in [("aws", "3600"), ("eks", "900")]:
            self.assertEqual(self.session(self.cli(f"grant user:ann dba system:{scope}"))["DurationSeconds"], seconds)
        (FOLDER / "short.toml").write_text(self.target.config.replace("15m", "14m"))
        refused = attempt(PORTCULLIS, "broker", "--config", "short.toml", "--dry-run", cwd=FOLDER)
        self.assertIn("give between 15m and 1h", refused.stderr)

    def test_a_dry_run_warns_of_a_role_that_the_region_cannot_have(self):
        self.begin()
        for arn, warning in [(f"aws-cn:iam::{HOME}", "another partition"), ("aws:iam::1234", "12 digits")]:
            (FOLDER / "wrong.toml").write_text(self.target.config.replace(f"aws:iam::{HOME}", arn))
            self.assertIn(warning, attempt(PORTCULLIS, "broker", "--config=wrong.toml", "--dry-run", cwd=FOLDER).stderr)

    def test_a_role_that_cannot_be_assumed_is_not_usable(self):
        self.begin(f"{HOME}:role/misspelt/deploy")
        self.becomes(self.grant(self.target), "failed (the server answered 403: AccessDenied")

    def test_a_deleted_role_is_not_usable(self):
        aws = self.begin()
        grant = self.becomes(self.grant(self.target), "usable")
        self.assertTrue(all(denies(aws.policies[HOME], trial) for trial in aws.sessions))
        del aws.policies[HOME]
        self.becomes(grant, "not yet usable (the role")
        aws.policies[HOME] = ""
        self.session(grant)


class Namespaces(MockCase):
    def setUp(self):
        self.api = Rbac()
        (FOLDER / "mock.token").write_text("token")
        config = f'[kubernetes.kube]\nserver = "{self.api.url}"\ntoken-file = "mock.token"\n'
        config += 'users = { user = "{id}", service = "{id}", bot = "b-{id}", job = "{id}-j", '
        config += 'app = "{id}.{id}", runner = "system:serviceaccount:{id}:runner" }\n'
        for name in ("guarded", "healthy"):
            config += f'[[kubernetes.kube.rules]]\nrole = "dba"\nscope = "system:{name}"\n'
            config += f'namespace = "{name}"\ncluster-role = "edit"\n'
        self.start(lambda _: SimpleNamespace(proxy=self.api, config=config), settings='reconcile-every = "1h"\n')

    def bind(self, user, namespace):
        return self.becomes(self.cli(f"grant user:{user} dba system:{namespace}"), "usable")

    def holds_back_nothing_else(self, fault):
        grants = [self.bind("ann", namespace) for namespace in ("guarded", "healthy") * 4]
        self.api.fault = fault
        self.cli("grant user:bo dba system:guarded")
        self.cli("offboard user:ann --keep-credentials")
        self.bind("bo", "healthy")
        for grant in grants[1::2]:
            self.becomes(grant, "removed")
        self.assertEqual(self.api.users("healthy"), ["bo"])
        for grant in grants[::2]:
            self.assertRegex(self.state(grant), "^not yet removed")
        self.api.fault = None
        until("the repair", lambda: self.api.users("guarded") == ["bo"])

    def test_a_failing_namespace_holds_back_no_other(self):
        self.holds_back_nothing_else(500)

    def test_a_hanging_namespace_costs_no_timeout_for_each_binding(self):
        self.holds_back_nothing_else("hang")
        self.assertLess(self.api.faults, 4)

    def test_a_hanging_namespace_is_skipped_while_the_list_fails(self):
        grants = [self.bind("ann", namespace) for namespace in ("guarded", "healthy") * 6]
        self.api.fault, self.api.page = 500, lambda *_: status(429)
        self.cli(f"revoke {grants[0]}")
        self.fails_with("429")
        self.api.fault, self.api.faults = "hang", 0
        self.cli(f"revoke {' '.join(grants[1:])}")
        until("the deletions", lambda: not self.api.users("healthy"))
        self.assertLess(self.api.faults, 4)

    def test_a_failing_list_does_not_stop_a_revocation(self):
        grants = [self.bind("ann", namespace) for namespace in ("guarded", "healthy", "healthy")]
        self.bind("bo", "healthy")
        self.api.fault, self.api.page = 500, lambda *_: status(429)
        self.cli(f"revoke {grants[0]}")
        self.fails_with("429")
        self.cli(f"revoke {grants[1]} {grants[2]}")
        until("the deletions", lambda: self.api.users("healthy") == ["bo"])
        self.assertRegex(self.state(grants[1]), "^not yet removed")
        del self.api.page
        self.becomes(grants[1], "removed")

    def test_a_name_that_fits_two_templates_of_one_length_is_refused(self):
        for subject, state in [("bot:x-j", "^failed"), ("job:b-x", "^failed"), ("bot:x", "^usable")]:
            grant = self.becomes(self.cli(f"grant {subject} dba system:healthy"), ("usable", "failed"))
            self.assertRegex(self.state(grant), state)

    def users_after_granting(self, *subjects):
        for subject in subjects:
            self.becomes(self.cli(f"grant {subject} dba system:healthy"), ("usable", "failed"))
        return self.api.users("healthy")

    def test_templates_that_repeat_the_id_keep_their_names(self):
        users = self.users_after_granting("app:a", "user:b.b", "user:b.c", "user:%C3%ABx")
        self.assertEqual(users, ["a.a", "b.c", "ëx"])

    def test_reserved_templates_open_no_names_to_other_types(self):
        users = self.users_after_granting("runner:ci", "user:system:x", "user:system:serviceaccount:ci:default")
        self.assertEqual(users, ["system:serviceaccount:ci:runner"])

    def test_identical_templates_cause_a_warning(self):
        self.becomes(self.cli("grant service:ci dba system:healthy"), "usable")
        self.assertIn("`service:ID` and `user:ID` share an account", self.broker.log.read_text())

    def test_a_grant_in_a_forbidden_or_missing_namespace_is_removed_after_a_restart(self):
        for fault in (403, 404):
            self.api.fault = fault
            grant = self.becomes(self.cli("grant user:ann dba system:guarded"), "failed")
            self.broker.stop()
            self.cli(f"revoke {grant}")
            self.broker.start()
            self.becomes(grant, "removed")

    def test_no_status_confirms_a_removal(self):
        grant = self.bind("ann", "guarded")
        for fault, error in [(404, "answered 404"), (200, "remains after its deletion")]:
            self.api.fault = fault
            self.cli(f"revoke {grant}")
            self.fails_with(error)
            self.assertRegex(self.state(grant), "^not yet removed")

    def test_a_binding_whose_creation_timed_out_is_not_forgotten(self):
        self.api.fault = "lost"
        grant = self.cli("grant user:ann dba system:guarded")
        until("the binding", lambda: self.api.users("guarded"))
        self.cli(f"revoke {grant}")
        self.bind("bo", "healthy")
        self.assertRegex(self.state(grant), "^not yet removed")
        self.api.fault = None
        self.becomes(grant, "removed")
        self.assertEqual(self.api.users("guarded"), [])

    def removes_a_late_binding(self, restarts):
        self.api.delays = "roleRef"
        grant = self.cli("grant user:ann dba system:guarded")
        (request,) = until("the creation", lambda: self.api.delayed)
        self.cli(f"revoke {grant}")
        if restarts:
            self.broker.stop()
            self.broker.start()
        self.bind("bo", "healthy")
        self.api.answer(*request)
        self.becomes(grant, "removed")
        self.assertEqual(self.api.users("guarded"), [])
        self.assertIn("?timeout=10s", request[1])

    def test_a_late_binding_does_not_outlive_a_removal(self):
        self.removes_a_late_binding(restarts=False)

    def test_a_late_binding_of_an_earlier_process_does_not_outlive_a_removal(self):
        self.removes_a_late_binding(restarts=True)

    def test_a_binding_that_lost_its_label_while_no_broker_ran_is_not_shown_as_removed(self):
        grant = self.bind("ann", "healthy")
        self.broker.stop()
        (binding,) = self.api.bindings.values()
        binding["metadata"]["labels"] = {}
        self.cli(f"revoke {grant}")
        self.broker.start()
        self.fails_with("lacks the broker's mark")
        self.assertRegex(self.state(grant), "^not yet removed")
        self.api.bindings.clear()
        self.becomes(grant, "removed")

    def test_a_binding_with_another_user_or_role_is_replaced(self):
        self.bind("ann", "healthy")
        self.bind("ann", "guarded")
        self.broker.stop()
        first, second = self.api.bindings.values()
        first["subjects"][0]["name"] = first["metadata"]["annotations"]["portcullis/user"] = "bo"
        second["roleRef"]["name"] = "admin"
        self.broker.start()
        until("the user", lambda: self.api.users("healthy") == ["ann"])
        until("the role", lambda: [one["roleRef"]["name"] for one in self.api.bindings.copy().values()] == ["edit"] * 2)


class Tracing(unittest.TestCase):
    def test_a_malformed_header_causes_a_warning_without_its_value(self):
        collector = Rbac()
        self.addCleanup(collector.close)
        headers = "a=hidden,Bearer hidden,b: hidden=="
        environment = {"OTEL_EXPORTER_OTLP_ENDPOINT": collector.url, "OTEL_EXPORTER_OTLP_HEADERS": headers}
        line = "dev --nodes 1 --base-port 0 --data-dir traced --ready-file traced.json"
        options = {"cwd": FOLDER, "env": environment, "stop_with": signal.SIGINT}
        node = Process(FOLDER / "traced.log", PORTCULLIS, *line.split(), **options)
        self.addCleanup(node.stop)
        until("the node", (FOLDER / "traced.json").exists)
        log = "".join(path.read_text() for path in (node.log, *FOLDER.glob("traced/*/node.log")))
        self.assertEqual(log.count("a header is ignored"), 2)
        self.assertNotIn("hidden", log)


if __name__ == "__main__":
    unittest.main(argv=[sys.argv[0], "-v", *sys.argv[3:]], warnings="ignore")
