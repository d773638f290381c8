"""Generates the blocking client from the asynchronous one: `generate.py [--check]`. It needs `ruff` on the path."""

import argparse
import re
import subprocess
import sys
from pathlib import Path

PACKAGE = Path(__file__).resolve().parent / "src/portcullis_client"
SOURCE, TARGET = PACKAGE / "_async_client.py", PACKAGE / "_client.py"
# Patterns and their replacements, in order.
RULES = [
    (r'\A""".*', '"""The blocking client. Do not edit it: `generate.py` makes it from `_async_client.py`."""'),
    (r"(?<=A client for a cluster), for asyncio\..*", ". Threads can share it. It connects on first use."),
    (r" *@must_be_awaited\n", ""),
    (r"\basync (?=def |for |with )|\bawait ", ""),
    (r" \| Awaitable\[str\]", ""),
    (r"Awaitable\[T\]", "T"),
    (r"(?<=import )asyncio\b|\basyncio(?=\.sleep)", "time"),
    (r"\bAsync(?=[A-Z])|(?<=\._)async_", ""),
    (r"\ba(?=closing\b)|(?<=__)a(?=enter__|exit__)", ""),
    (r"from grpc import aio", "import grpc"),
    (r"\baio\.", "grpc."),
]
# Sorts the imports, removes those that are now unused, and uses `yield from`.
FIX = ["check", "--fix-only", "--unsafe-fixes", "--select=I,F401,UP028"]
FORMAT = ["format"]


def blocking(source: str) -> str:
    for pattern, replacement in RULES:
        source = re.sub(pattern, replacement, source)
    for arguments in [FIX, FORMAT]:
        command = ["ruff", *arguments, "--quiet", "--no-cache", "--line-length=120", f"--stdin-filename={TARGET}"]
        source = subprocess.run(command, input=source, stdout=subprocess.PIPE, encoding="utf-8", check=True).stdout
    return source


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="fail if the blocking client is stale, and write nothing")
    is_check = parser.parse_args().check
    generated = blocking(SOURCE.read_text("utf-8"))
    if not is_check:
        TARGET.write_text(generated, "utf-8")
    elif generated != TARGET.read_text("utf-8"):
        sys.exit("the blocking client is stale: edit `_async_client.py`, run sdk/python/generate.py, and commit both")
