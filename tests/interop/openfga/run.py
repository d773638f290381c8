"""Tests Portcullis with OpenFGA's test packages, server and clients. `install.sh` fills the tools folder."""

import argparse
import importlib
import signal
import sys
import tempfile
import traceback
from pathlib import Path

# `local` is shared with the other suites.
sys.path.append(str(Path(__file__).resolve().parent.parent))
sys.dont_write_bytecode = True

from servers import Setup

# Each module has a function `run(setup)` that returns whether the part passed.
PARTS = {
    "suites": "suites",
    "differential": "differential",
    "clients": "clients",
    "import": "store_import",
    "guide": "guide",
}


def seeds(text: str) -> range:
    first, _, last = text.partition("-")
    return range(int(first), int(last or first) + 1)


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("portcullis", type=Path, help="the binary")
    parser.add_argument("tools", type=Path, help="the tools folder")
    parser.add_argument("parts", nargs="*", metavar="part", help=f"{', '.join(PARTS)}; by default all")
    parser.add_argument("--self-test", action="store_true", help="test another OpenFGA in place of Portcullis")
    parser.add_argument("--run", default="", metavar="PATTERN", help="suites: Go's filter of test names")
    parser.add_argument("--verbose", action="store_true", help="suites: print the whole output of every failure")
    parser.add_argument(
        "--seeds", type=seeds, default="0-40", metavar="N[-M]", help="differential: 0 is the fixed cases"
    )
    parser.add_argument("--shrink-s", type=float, default=3, help="differential: time to minimize each example")
    options = parser.parse_intermixed_args()
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"unknown part `{unknown.pop()}`")
    return options


def main() -> None:
    options, failed = parse(), []
    sys.stdout.reconfigure(line_buffering=True)
    # Unwinding stops the servers.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    for part in options.parts or PARTS:
        print(f"-- {part}")
        with tempfile.TemporaryDirectory() as folder:
            try:
                passed = importlib.import_module(PARTS[part]).run(Setup(options, Path(folder)))
            except Exception:  # noqa: BLE001 - the other parts still run
                traceback.print_exc()
                passed = False
        if not passed:
            failed.append(part)
    if failed:
        sys.exit(f"failed: {', '.join(failed)}")


main()
