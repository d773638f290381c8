"""Runs the commands of docs/integrate/openfga.md, with only their addresses and the store's ID replaced."""

import secrets
import signal
from contextlib import ExitStack
from pathlib import Path

from local import Dev, replaced, run_script, shell_blocks, start, until
from servers import Setup

GUIDE = "docs/integrate/openfga.md"
DOCUMENTED_URL = "http://127.0.0.1:8622"
CHECK = "fga query check user:anne viewer document:plan | jq .allowed"


class Terminal:
    """Runs scripts in one folder, with `fga` and `portcullis` on the path."""

    def __init__(self, setup: Setup, **variables: str) -> None:
        self.folder, self.variables = setup.new_folder(), variables
        self.programs = {"fga": setup.tools / "fga", "portcullis": Path(setup.binary)}

    def run(self, script: str) -> str:
        return run_script(script, self.folder, self.programs, **self.variables)

    def create_store(self, first_check: str, url: str) -> str:
        """Runs the guide's first block, and keeps the variables that it exports."""
        printed = self.run(replaced(first_check, {DOCUMENTED_URL: url}) + 'echo "$FGA_STORE_ID"')
        assert '"allowed":true' in printed.replace(" ", ""), printed
        store = printed.split()[-1]
        self.variables |= {"FGA_API_URL": url, "FGA_STORE_ID": store}
        return store


def run(setup: Setup) -> bool:
    first_check, migrate, as_tenant, reader, writer = shell_blocks(GUIDE)
    with ExitStack() as stack:
        dev = Dev(stack, setup.binary, setup.new_folder(), "--nodes=1")
        use_a_store_as_a_tenant(setup, dev, first_check, as_tenant)
        migrate_a_store(setup, dev, first_check, migrate)
    with ExitStack() as stack:
        dev = Dev(stack, setup.binary, setup.new_folder(), "--nodes=1", "--secure")
        give_a_service_rights(setup, dev, first_check, reader, writer)
    return True


def use_a_store_as_a_tenant(setup: Setup, dev: Dev, first_check: str, as_tenant: str) -> None:
    terminal = Terminal(setup, **dev.variables)
    terminal.create_store(first_check, f"http://{dev.nodes[0]['http']}")
    printed = terminal.run(as_tenant)
    assert printed.startswith("ALLOW") and "user:anne" in printed, printed
    assert terminal.run(CHECK) == "false"
    print("the first check is allowed, until the lock")


def migrate_a_store(setup: Setup, dev: Dev, first_check: str, migrate: str) -> None:
    with ExitStack() as stack:
        key = secrets.token_hex(16)
        source = f"http://{setup.openfga(stack, '--authn-method=preshared', f'--authn-preshared-keys={key}').http[0]}"
        terminal = Terminal(setup, FGA_API_TOKEN=key)
        store = terminal.create_store(first_check, source)
        (terminal.folder / "fga.key").write_text(key)
        changes = {"127.0.0.1:8620": dev.nodes[0]["client"], "https://fga.example.org": source, "STORE_ID": store}
        command = replaced(migrate, changes | {"portcullis ": 'exec "$0" '})
        log = terminal.folder / "import.log"
        copy = start(stack, log, "bash", "-c", command, setup.binary)
        until("the copy", lambda: copy.poll() is not None or "following changes" in log.read_text())
        copy.send_signal(signal.SIGINT)
        assert copy.wait(timeout=60) == 0 and "following changes" in log.read_text()
    terminal.variables["FGA_API_URL"] = f"http://{dev.nodes[0]['http']}"
    assert terminal.run(CHECK) == "true"
    print("a migrated store answers under its old ID")


def give_a_service_rights(setup: Setup, dev: Dev, first_check: str, reader: str, writer: str) -> None:
    admin_key = Path(dev.variables["PORTCULLIS_API_KEY_FILE"]).read_text().strip()
    terminal = Terminal(setup, **dev.variables, FGA_API_TOKEN=admin_key, SSL_CERT_FILE=str(dev.ca_file))
    terminal.create_store(first_check, f"https://{dev.nodes[0]['http']}")
    (terminal.folder / "ca.crt").write_bytes(dev.ca_file.read_bytes())
    printed = terminal.run(replaced(reader, {"10.77.0.1:8622": dev.nodes[0]["http"]}) + CHECK)
    assert printed.endswith("true"), printed
    terminal.variables["FGA_API_TOKEN"] = (terminal.folder / "web.key").read_text().strip()
    write = "fga tuple write user:bob editor document:plan"
    terminal.run(f"if {write}; then exit 1; fi")
    terminal.run(writer + write)
    print("a service checks as a reader, and writes only with its own role")
