"""Plays the scenarios through every driver. README.md describes both."""

import argparse
import os
import signal
import sys
import tempfile
import time
import tomllib
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import repeat
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1]))

from clusters import Cluster, Plain, Secured
from driver import Driver
from session import Session, Step

SCENARIOS = Path(__file__).with_name("scenarios")
# The last one leaves a node dead.
FILES = ["methods", "security", "network", "balancer", "nodes"]


def play(scenario: dict[str, Any], cluster: Cluster, drivers: list[Driver]) -> dict[str, str]:
    """Returns why each driver failed. The drivers go in step, so that they all see the same fault of a node."""
    failures: dict[str, str] = {}

    def perform(session: Session, step: Step) -> None:
        if session.driver.name in failures:
            return
        try:
            session.begin(step)
            session.end(step)
        except AssertionError as error:
            failures[session.driver.name] = f"at {str(step)[:300]}\n    {str(error)[:1500]}"
            session.driver.stop()

    with ExitStack() as stack:
        stack.callback(cluster.restore)
        pool = stack.enter_context(ThreadPoolExecutor(len(drivers)))
        nodes, schema = cluster.leader_first(), (SCENARIOS / "schema.zed").read_text()
        sessions = [Session(stack, driver, cluster, nodes, schema) for driver in drivers]
        for step in [*scenario["setup"], *scenario["steps"]]:
            if step.get("do") == "leader":
                assert isinstance(cluster, Plain)
                cluster.inject(step["fault"], nodes[0])
            elif step.get("do") == "wait":
                time.sleep(step["ms"] / 1000)
            elif "op" in step:
                list(pool.map(perform, sessions, repeat(step)))
            else:
                for session in sessions:
                    perform(session, step)
    return failures


def main(stack: ExitStack) -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath, metavar="PORTCULLIS_BINARY")
    parser.add_argument("drivers", nargs="+", metavar="NAME=DRIVER")
    parser.add_argument("--only", action="append", metavar="TEXT", help="select the scenarios whose names contain this")
    arguments = parser.parse_args()
    programs = {name: program for name, _, program in (each.partition("=") for each in arguments.drivers)}
    if len(programs) != len(arguments.drivers) or not all(os.access(each, os.X_OK) for each in programs.values()):
        parser.error("give each driver as NAME=DRIVER, with its own name and the path of an executable")
    scenarios = []
    for file in FILES:
        shared = tomllib.loads((SCENARIOS / f"{file}.toml").read_text())
        scenarios += [shared | each | {"name": f"{file}: {each['name']}"} for each in shared["scenario"]]
    scenarios = [each for each in scenarios if any(text in each["name"] for text in arguments.only or [""])]
    if not scenarios:
        parser.error("`--only` selects no scenario")

    folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    drivers = [Driver(stack, name, program) for name, program in programs.items()]
    clusters: dict[str, Cluster] = {}
    failed = 0
    for scenario in scenarios:
        kind = scenario["cluster"]
        if kind not in clusters:
            (folder / kind).mkdir()
            clusters[kind] = {"plain": Plain, "secured": Secured}[kind](stack, arguments.binary, folder / kind)
        began = time.monotonic()
        failures = play(scenario, clusters[kind], drivers)
        failed += bool(failures)
        print(f"{'FAIL' if failures else 'ok  '} {scenario['name']} ({time.monotonic() - began:.1f} s)", flush=True)
        for name, failure in failures.items():
            print(f"  {name} {failure}", flush=True)
    print(f"{len(scenarios) - failed} of {len(scenarios)} scenarios passed for {', '.join(programs)}")
    return 1 if failed else 0


if __name__ == "__main__":
    # A timeout of the caller must also stop the clusters.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with ExitStack() as resources:
        status = main(resources)
    sys.exit(status)
