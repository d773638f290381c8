#!/usr/bin/env bash
# Type-checks the source and tests the authorization model offline: `check.sh CACHE_FOLDER [lint|test]`. PORTCULLIS_BIN names the binary.
set -euo pipefail
case ${2:-both} in
    lint | test | both) part=${2:-both} ;;
    *) echo "unknown part \`$2\`: give \`lint\` or \`test\`" >&2 && exit 2 ;;
esac
# shellcheck source=environment.sh
source "$(dirname "$0")/environment.sh"

if [ "$part" != test ]; then
    mypy --strict --cache-dir "$cache/mypy" documents
fi
if [ "$part" != lint ]; then
    "$PORTCULLIS_BIN" validate tests/model.yaml --fail-on-warn
fi
