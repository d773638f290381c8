#!/usr/bin/env bash
# Type-checks the source and tests the authorization model offline: `check.sh CACHE_FOLDER`. PORTCULLIS_BIN names the binary.
set -euo pipefail
# shellcheck source=environment.sh
source "$(dirname "$0")/environment.sh"

mypy --strict --cache-dir "$cache/mypy" documents
"$PORTCULLIS_BIN" validate tests/model.yaml
