#!/usr/bin/env bash
# Lints, builds, type-checks and tests the package: `check.sh CACHE_FOLDER [lint|test]`. PORTCULLIS_BIN names the node's binary.
set -euo pipefail
case ${2:-both} in
    lint | test | both) part=${2:-both} ;;
    *) echo "unknown part \`$2\`: give \`lint\` or \`test\`" >&2 && exit 2 ;;
esac
mkdir -p "${1:?usage: check.sh CACHE_FOLDER}"
cache=$(cd "$1" && pwd)
here=$(cd "$(dirname "$0")" && pwd)
tools=$cache/tools
export PYTHONDONTWRITEBYTECODE=1 PIP_DISABLE_PIP_VERSION_CHECK=1
# These tests need nodes of their own.
unset PORTCULLIS_TEST_ENDPOINT

if ! cmp -s "$here/requirements-check.txt" "$tools/requirements.txt"; then
    python3 -m venv --clear "$tools"
    "$tools/bin/pip" install --quiet --requirement "$here/requirements-check.txt"
    cp "$here/requirements-check.txt" "$tools/requirements.txt"
fi
export PATH=$tools/bin:$PATH
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

pip install --quiet --no-build-isolation --no-deps --no-compile --target "$scratch" "$here"

if [ "$part" != test ]; then
    cd "$here/../.."
    ruff check --quiet --no-cache sdk/python examples/python tests/interop/sdk
    ruff format --quiet --no-cache --diff --line-length 120 sdk/python/*.py sdk/python/src sdk/python/tests
    python sdk/python/generate.py --check
    cd "$scratch"
    mypy --strict --cache-dir "$cache/mypy" portcullis_client "$here"/*.py
fi
if [ "$part" != lint ]; then
    cd "$scratch"
    PYTHONPATH=$scratch pytest --quiet --tb=short -p no:cacheprovider --basetemp "$scratch/tmp" "$here/tests"
fi
