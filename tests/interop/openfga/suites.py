"""Runs OpenFGA's Go test packages over gRPC, with the calls spread over the nodes."""

import re
import subprocess
from collections import Counter, defaultdict
from contextlib import ExitStack

from local import environment
from servers import Setup

TIMEOUT_S = 1800
FAILURES_SHOWN_MAX = 20
FAILURE_CHARACTERS_MAX = 1500


def run(setup: Setup) -> bool:
    flags = ["-test.v", "-test.parallel=8", f"-test.timeout={TIMEOUT_S}s", f"-test.run={setup.options.run}"]
    with ExitStack() as stack:
        variables = environment(OPENFGA_ADDRESSES=",".join(setup.server_under_test(stack).grpc))
        command = [setup.tools / "suites", *flags]
        done = subprocess.run(command, env=variables, capture_output=True, text=True, errors="replace", check=False)
    print(done.stdout.partition("\n")[0], done.stderr[:5000])
    results, logs = parse(done.stdout)
    failed = [name for name, result in results.items() if result == "FAIL"]
    for index, name in enumerate(failed):
        print(f"FAILED: {name}")
        if setup.options.verbose:
            print(logs[name])
        elif index < FAILURES_SHOWN_MAX:
            print(logs[name][:FAILURE_CHARACTERS_MAX])
    counts = Counter((name.partition("/")[0], result) for name, result in results.items())
    for test in dict.fromkeys(test for test, _ in counts):
        print(f"{test}: {counts[test, 'PASS']} passed, {counts[test, 'FAIL']} failed")
    reasons = Counter(logs[name].split(": ")[1].strip() for name, result in results.items() if result == "SKIP")
    for reason, count in reasons.most_common():
        print(f"skipped by OpenFGA's own code, {count} times: {reason}")
    assertions = sum("/assertion" in name for name in results)
    if not assertions:
        print("no assertion ran")
    return done.returncode == 0 and assertions > 0


def parse(output: str) -> tuple[dict[str, str], dict[str, str]]:
    """Returns the result of each test that has no subtests, and what each test logged."""
    results, logs, current = {}, defaultdict(str), ""
    for line in output.splitlines(keepends=True):
        if started := re.match(r"=== \w+ +(\S+)", line):
            current = started[1]
        elif ended := re.match(r" *--- (PASS|FAIL|SKIP): (\S+)", line):
            results[ended[2]] = ended[1]
        else:
            logs[current] += line
    parents = {name.rpartition("/")[0] for name in results}
    return {name: result for name, result in results.items() if name not in parents}, logs
