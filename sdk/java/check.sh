#!/usr/bin/env bash
# Lints the SDK and its driver, and tests the SDK against the node in PORTCULLIS_BIN: `check.sh CACHE_FOLDER [lint|test]`
set -euo pipefail
case ${2:-both} in
    lint | test | both) part=${2:-both} ;;
    *) echo "unknown part \`$2\`: give \`lint\` or \`test\`" >&2 && exit 2 ;;
esac
. "$(dirname "$0")/tools/environment.sh"

if [ "$part" != test ]; then
    # Among the tests, the driver gets the same compiler warnings and linter.
    cp -R "$driver/src/main/java/." "$sdk/client/src/test/java"
    maven --file "$sdk/client" --activate-profiles lint process-test-classes
fi
if [ "$part" != lint ]; then
    maven --file "$sdk/client" verify
fi
