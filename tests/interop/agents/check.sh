#!/usr/bin/env bash
# Type-checks examples/agents, or runs suite.py on it: `check.sh CACHE_FOLDER [lint | TEST…]`.
# PORTCULLIS_BIN names the node's binary.
set -euo pipefail
cache=${1:?usage: $0 CACHE_FOLDER [lint | TEST…]}
here=$(cd "$(dirname "$0")" && pwd)
example=$here/../../../examples/agents
tools=$cache/tools

if ! cat {"$example","$here"}/requirements.txt | cmp -s - "$tools/pins"; then
    python3 -m venv --clear "$tools"
    "$tools/bin/pip" install --quiet --disable-pip-version-check --requirement={"$example","$here"}/requirements.txt
    cat {"$example","$here"}/requirements.txt >"$tools/pins"
fi
if [ "${2:-}" = lint ]; then
    exec "$tools/bin/mypy" --strict --cache-dir "$cache/mypy" "$example"
fi
export FASTMCP_CHECK_FOR_UPDATES=off FASTMCP_TELEMETRY_MODE=off PYTHONPATH=$here/..:$example
exec "$tools/bin/python" -B "$here/suite.py" "$PORTCULLIS_BIN" "${@:2}"
