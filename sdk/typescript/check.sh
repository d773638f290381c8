#!/usr/bin/env bash
# Builds and lints the SDK, its driver and its example, and tests the SDK against the node in PORTCULLIS_BIN:
# `check.sh CACHE_FOLDER [lint|test]`
set -euo pipefail
case ${2:-both} in
    lint | test | both) part=${2:-both} ;;
    *) echo "unknown part \`$2\`: give \`lint\` or \`test\`" >&2 && exit 2 ;;
esac
. "$(dirname "$0")/environment.sh"
# These tests need nodes of their own.
unset PORTCULLIS_TEST_ENDPOINT

tools=$cache/tools
pins=$(node --version && cat "$repository"/sdk/typescript/package{,-lock}.json | cksum)
if [ "$(cat "$tools/pins" 2>/dev/null)" != "$pins" ]; then
    rm -rf "$tools"
    mkdir "$tools"
    cp "$repository"/sdk/typescript/package{,-lock}.json "$tools"
    (cd "$tools" && npm ci --ignore-scripts --loglevel error)
    echo "$pins" >"$tools/pins"
fi

copy_sources "$cache/check"
cd "$cache/check/sdk/typescript"
ln -s "$tools/node_modules" node_modules
# Inside the package, these import it by its name without being installed.
mkdir example
cp "$repository"/examples/typescript/{service.ts,tsconfig.json} example
cp "$repository/tests/interop/sdk/drivers/typescript/driver.js" .

npm run --silent prepare
if [ "$part" != test ]; then
    node_modules/.bin/tsc --project example --noEmit
    npm run --silent lint
fi
if [ "$part" != lint ]; then
    npm test --silent
fi
