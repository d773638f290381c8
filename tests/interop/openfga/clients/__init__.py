"""Runs OpenFGA's command line and three of its SDKs, in plain text and with TLS and an API key."""

import subprocess
from contextlib import ExitStack
from pathlib import Path

from local import TIMEOUT_S, environment
from servers import Setup

HERE = Path(__file__).parent


def run(setup: Setup) -> bool:
    tools, model = setup.tools, setup.new_folder() / "model.json"
    transform = [tools / "fga", "model", "transform", "--file", HERE / "model.fga"]
    model.write_bytes(subprocess.check_output(transform, env=environment(HOME=str(model.parent))))
    python = [tools / "python/bin/python", "-B"]
    clients = {
        "fga": [*python, HERE / "cli.py", tools / "fga"],
        "Python SDK": [*python, HERE / "sdk.py", model],
        "JavaScript SDK": ["node", HERE / "sdk.mjs", tools, model],
        "Go SDK": [tools / "sdk", model],
    }
    passed = True
    for secure in (False, True):
        with ExitStack() as stack:
            server = setup.server_under_test(stack, secure=secure)
            for index, (name, command) in enumerate(clients.items()):
                # `fga` reads a configuration file from the home folder.
                home = setup.new_folder()
                variables = {key: value for key, value in environment().items() if not key.startswith("FGA_")}
                variables |= {"HOME": str(home), "XDG_CONFIG_HOME": str(home)}
                variables["FGA_API_URL"] = f"{'https' if secure else 'http'}://{server.http[index % len(server.http)]}"
                if secure:
                    variables["FGA_API_TOKEN"] = server.key
                    variables |= dict.fromkeys(("SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS"), str(server.ca_file))
                done = subprocess.run(command, env=variables, cwd=home, timeout=TIMEOUT_S, check=False)
                print(
                    f"{name}, {'TLS and API key' if secure else 'plain text'}: {'FAILED' if done.returncode else 'ok'}"
                )
                passed &= done.returncode == 0
    return passed
