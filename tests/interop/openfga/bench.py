"""Measures checks and lists of three Portcullis nodes, and of OpenFGA on PostgreSQL with higher consistency.

The load generator in go/bench verifies every answer. It needs Linux, PostgreSQL's server and a release build.
"""

import json
import os
import shutil
import signal
import subprocess
import tempfile
from contextlib import ExitStack, suppress
from pathlib import Path

from local import TIMEOUT_S, environment, until
from servers import Server, Setup, unused_ports

CHECKS_TARGET, LISTS_TARGET = 40, 10
# Open calls on each of three connections. Each server is credited with its best rate.
IN_FLIGHT = (2, 16, 64)
WARM_UP_S, MEASURE_S = 3, 8
# The limits would truncate lists or fail calls under load. By default, only 10 of the connections stay open.
OPENFGA_FLAGS = (
    "--listObjects-max-results=0 --listObjects-deadline=30s --request-timeout=30s "
    "--datastore-max-open-conns=30 --datastore-min-open-conns=30"
)


def run(setup: Setup) -> bool:
    with ExitStack() as stack:
        postgres = Postgres(stack, setup.new_folder() / "postgres.log")
        server = setup.openfga(stack, *OPENFGA_FLAGS.split(), *setup.migrate("postgres", postgres.uri))
        load = Load(
            setup, f"OpenFGA on PostgreSQL {postgres.sql('SHOW server_version').split()[0]}", server, postgres.pid
        )
        postgres.sql("VACUUM ANALYZE")
        their_rate, their_list_s = load.measure()
    # OpenFGA's datastore in memory is too slow for this dataset to take the place of Portcullis.
    if setup.options.self_test:
        return True
    with ExitStack() as stack:
        our_rate, our_list_s = Load(setup, "Portcullis, three nodes", setup.server_under_test(stack)).measure()
    checks, lists = our_rate / their_rate, their_list_s / our_list_s
    print(f"checks: {checks:.1f} times OpenFGA's rate (target {CHECKS_TARGET})")
    print(f"lists: {lists:.1f} times OpenFGA's speed (target {LISTS_TARGET})")
    return checks >= CHECKS_TARGET and lists >= LISTS_TARGET


class Load:
    """The dataset in one server."""

    def __init__(self, setup: Setup, name: str, server: Server, *more_pids: int) -> None:
        self.command = [setup.tools / "bench", f"-addresses={','.join(server.grpc)}"]
        self.pids = {server.pid, *more_pids}
        loaded = self.generate("load")
        self.command += [f"-store={loaded['store']}", f"-model={loaded['model']}"]
        print(f"{name}, {loaded['tuples']:,} tuples")

    def measure(self) -> tuple[float, float]:
        """Returns the best rate of checks, and the median time of a list."""
        self.generate("checks", "-connections=3", "-in-flight=4", f"-duration={WARM_UP_S}s")
        rates = []
        for calls in IN_FLIGHT:
            checks = self.generate("checks", "-connections=3", f"-in-flight={calls}", f"-duration={MEASURE_S}s")
            print(f"  checks, {3 * calls:3} at a time: {describe(checks)}")
            rates.append(checks["per_s"])
        self.generate("lists", f"-duration={WARM_UP_S}s")
        lists = self.generate("lists", f"-duration={MEASURE_S}s")
        print(f"  lists of {lists['objects']} objects on average, one at a time: {describe(lists)}")
        return max(rates), lists["median_s"]

    def generate(self, mode: str, *flags: str) -> dict:
        before = cpu_time_s(self.pids)
        # One thread saves the generator the cost of waking others.
        output = subprocess.check_output(
            [*self.command, *flags, mode], env=environment(GOMAXPROCS="1"), timeout=TIMEOUT_S
        )
        return json.loads(output) | {"server_cpu_s": cpu_time_s(self.pids) - before}


def describe(result: dict) -> str:
    server_us, generator_us = (result[f"{who}_cpu_s"] / result["calls"] * 1e6 for who in ("server", "generator"))
    return (
        f"{result['per_s']:,.0f}/s, median {result['median_s'] * 1e3:.2f} ms, p99 {result['p99_s'] * 1e3:.2f} ms; "
        f"CPU per call: servers {server_us:,.1f} µs, generator {generator_us:,.1f} µs"
    )


def cpu_time_s(pids: set[int]) -> float:
    """Returns the CPU time of these processes and their children, including children that have ended."""
    ticks = 0
    for path in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):
            fields = path.read_text().rpartition(")")[2].split()
            if {int(path.parent.name), int(fields[1])} & pids:
                ticks += sum(map(int, fields[11:15]))
    return ticks / os.sysconf("SC_CLK_TCK")


class Postgres:
    def __init__(self, stack: ExitStack, log: Path) -> None:
        initdb = shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
        assert initdb, "PostgreSQL is not installed: install its server, or put `initdb` on the PATH"
        self.programs, (port,) = Path(initdb).resolve().parent, unused_ports(1)
        self.uri = f"postgres://postgres@127.0.0.1:{port}/postgres?sslmode=disable"
        options = {
            "cwd": stack.enter_context(tempfile.TemporaryDirectory()),
            "stdout": stack.enter_context(log.open("wb")),
        }
        # PostgreSQL refuses to run as root.
        if os.geteuid() == 0:
            shutil.chown(options["cwd"], "nobody")
            options["user"] = "nobody"
        flags = "-N -E UTF8 --no-locale -U postgres -A trust data"
        subprocess.run([initdb, *flags.split()], check=True, **options)
        flags = f"-D data -h 127.0.0.1 -p {port} -c unix_socket_directories= -c shared_buffers=512MB"
        command = [self.programs / "postgres", *flags.split()]
        process = stack.enter_context(subprocess.Popen(command, stderr=subprocess.STDOUT, **options))
        stack.callback(process.send_signal, signal.SIGINT)
        self.pid = process.pid
        until("PostgreSQL", lambda: self.sql("SELECT 1"))

    def sql(self, statement: str) -> str:
        command = [self.programs / "psql", "-XAt", "-c", statement, self.uri]
        done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout
