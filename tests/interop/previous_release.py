"""Runs the previous release's guides, examples and SDK tests against today's binary.

Usage: previous_release.py RELEASE CACHE BLACK_BOX PYTHON

RELEASE is a fresh export of that release, which this script changes. BLACK_BOX is today's executable of black-box tests. PYTHON has
the packages of the release's Python example. PORTCULLIS_BIN names the binary, and RELEASE_CHECKS=NAME,... selects checks.
"""

import os
import re
import subprocess
import sys
from pathlib import Path

RELEASE, CACHE, BLACK_BOX, PYTHON = (Path(argument).absolute() for argument in sys.argv[1:])
ROOT = Path(__file__).resolve().parents[2]
BREAKS = ROOT / "tests/interop/intended-breaks.txt"
# The name of a failure whose output names no test.
WHOLE = "the whole check"

# The tests that run a guide with a set-up of its own.
PROCEDURES = [
    "readme::the_commands_and_programs_of_the_quickstart_work",
    "readme::the_commands_of_the_http_guides_work",
    "doc_guides::the_saas_runs_with_the_smallest_rights",
    "disaster_recovery::the_documented_procedures_work",
    "point_in_time::the_documented_procedure_works",
]
# The surroundings that the guides' Rust snippets assume.
SNIPPET = """#![allow(unused)]
use std::time::Duration;
use portcullis_client::{Client, Options, v1};
fn main() {}
async fn serve(session: ()) {}
async fn snippet(client: Client, item: v1::CheckItem, request: v1::CheckRequest, session: ()) -> anyhow::Result<()> {
%s
Ok(())
}
"""


def run(*command, **variables):
    """Runs a command in the release's folder. Its output is both shown and kept for the error."""
    environment = os.environ | {name: str(value) for name, value in variables.items()}
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True, "errors": "replace"}
    lines = []
    with subprocess.Popen(command, cwd=RELEASE, env=environment, **pipes) as process:
        for line in process.stdout:
            print(line, end="", flush=True)
            lines.append(line)
    if process.returncode != 0:
        raise subprocess.CalledProcessError(process.returncode, command, "".join(lines))


def guides(*filters):
    # A filter that matches nothing would look like a pass.
    for name in filters:
        if ": test" not in subprocess.check_output([BLACK_BOX, "--list", name], text=True):
            sys.exit(f"no black-box test matches `{name}`")
    run(BLACK_BOX, *filters, GUIDES_ROOT=RELEASE)


def script(path, *arguments):
    run(RELEASE / path, CACHE / Path(path).parent, *arguments)


def build_rust_example(client):
    """Builds the example's binaries with the client crate in a folder, and without the rest of the workspace."""
    manifest = RELEASE / "Cargo.toml"
    text = re.sub(r"(?ms)^members = \[.*?\]", 'members = ["examples/rust"]', manifest.read_text())
    text, count = re.subn(r"(?m)^portcullis-client = .*", f"portcullis-client = {{ path = '{client}' }}", text)
    assert count == 1, "the release's manifest does not name the client"
    # The example runs only briefly, so the release's optimised profiles would cost more than they save.
    manifest.write_text(text.split("\n[profile.")[0] + "\n[profile.dev]\ndebug = false\n")
    cargo = os.environ.get("CARGO", "cargo")
    run(cargo, "build", "--keep-going", "--package", "portcullis-example", CARGO_TARGET_DIR=RELEASE / "target")


def services():
    build_rust_example(RELEASE / "crates/client")
    service = RELEASE / "target/debug/example-service"
    run(sys.executable, "-B", "tests/interop/services.py", os.environ["PORTCULLIS_BIN"], service, PYTHON)


def rust():
    binaries = RELEASE / "examples/rust/src/bin"
    binaries.mkdir()
    for page in (RELEASE / "docs").rglob("*.md"):
        if page.parent.name != "internals":
            for number, code in enumerate(re.findall(r"(?ms)^```rust\n(.*?)^```", page.read_text()), 1):
                (binaries / f"{page.stem}-{number}.rs").write_text(SNIPPET % code)
    assert any(binaries.iterdir()), "the release's guides have no Rust snippet"
    build_rust_example(ROOT / "crates/client")


PYTEST = r"^(?:FAILED|ERROR) \S*?(\w+\.py::\w+)"
UNITTEST = r"^(?:FAIL|ERROR): (\w+)"
SUREFIRE = r"^\[ERROR\] ([\w.$]+).* -- Time elapsed"
# Each check, with the pattern that finds the names of its failures in its output.
CHECKS = {
    "walkthroughs": (lambda: guides("_walkthroughs_"), r"(\S+\.md) fails:"),
    "procedures": (lambda: guides(*PROCEDURES), r"^test (\S+) \.\.\. FAILED"),
    "commands": (lambda: guides("documented_commands_and_flags_exist"), r"(\S+\.md: `portcullis .*?`): "),
    "services": (services, None),
    "rust": (rust, r'could not compile .* \(bin "(\S+)"\)'),
    "documents": (lambda: script("examples/documents/test.sh"), PYTEST),
    "spring": (lambda: script("examples/spring/check.sh", "test"), SUREFIRE),
    "lists": (lambda: script("tests/interop/lists/check.sh"), None),
    "agents": (lambda: script("tests/interop/agents/check.sh"), UNITTEST),
    "python": (lambda: script("sdk/python/check.sh", "test"), PYTEST),
    "go": (lambda: script("sdk/go/check.sh", "test"), r"^--- FAIL: (\S+)"),
    "typescript": (lambda: script("sdk/typescript/check.sh", "test"), r"^✖ (.+) \([\d.]+ms\)"),
    "java": (lambda: script("sdk/java/check.sh", "test"), SUREFIRE),
}


def failures(check):
    print(f"\n-- {check}", flush=True)
    action, pattern = CHECKS[check]
    try:
        action()
    except subprocess.CalledProcessError as error:
        names = re.findall(pattern, error.output, re.MULTILINE) if pattern else []
        return {(check, name) for name in names or [WHOLE]}
    return set()


def main():
    lines = [line for line in BREAKS.read_text().splitlines() if line and not line.startswith("#")]
    intended = {tuple(line.split(" | ")[:2]) for line in lines}
    selected = os.environ["RELEASE_CHECKS"].split(",") if "RELEASE_CHECKS" in os.environ else list(CHECKS)
    if unknown := {*selected, *(check for check, _ in intended)} - CHECKS.keys():
        sys.exit(f"unknown checks {', '.join(sorted(unknown))}; choose from {', '.join(CHECKS)}")
    intended = {entry for entry in intended if entry[0] in selected}
    # `rust` adds binaries to the example, so it must not precede `services`.
    failed = {failure for check in CHECKS if check in selected for failure in failures(check)}
    problems = [f"fails, and is not in {BREAKS.name}: {' | '.join(entry)}" for entry in sorted(failed - intended)]
    problems += [f"is in {BREAKS.name}, but does not fail: {' | '.join(entry)}" for entry in sorted(intended - failed)]
    if problems:
        sys.exit("\n".join(problems))


main()
