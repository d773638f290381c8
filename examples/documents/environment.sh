# shellcheck shell=bash
# Sourced by the scripts that test: installs the pinned tools into CACHE_FOLDER, and the checkout's SDK into `$scratch/sdk`.
mkdir -p "${1:?usage: $0 CACHE_FOLDER}"
cache=$(cd "$1" && pwd)
# The static checks run before the binary is built.
if [ "${2:-}" != lint ]; then
    PORTCULLIS_BIN=$(realpath "$(command -v "${PORTCULLIS_BIN:-portcullis}")") || {
        echo "put portcullis on the path, or set PORTCULLIS_BIN" >&2
        exit 2
    }
fi
export PORTCULLIS_BIN PYTHONDONTWRITEBYTECODE=1 PIP_DISABLE_PIP_VERSION_CHECK=1
# These tests need nodes of their own.
unset PORTCULLIS_TEST_ENDPOINT
cd "$(dirname "${BASH_SOURCE[0]}")" || exit

tools=$cache/tools
if ! cat requirements.txt requirements-check.txt | cmp -s - "$tools/pins"; then
    python3 -m venv --clear "$tools"
    "$tools/bin/pip" install --quiet --requirement requirements.txt --requirement requirements-check.txt
    cat requirements.txt requirements-check.txt >"$tools/pins"
fi
export PATH=$tools/bin:$PATH

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
pip install --quiet --no-build-isolation --no-deps --no-compile --target "$scratch/sdk" ../../sdk/python
export PYTHONPATH=$scratch/sdk
