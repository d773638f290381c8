#!/usr/bin/env bash
# Tests SpiceDB's and OpenFGA's Java clients against the node in PORTCULLIS_BIN: `check.sh CACHE_FOLDER [lint|test]`
set -euo pipefail
case ${2:-both} in
    lint | test | both) part=${2:-both} ;;
    *) echo "unknown part \`$2\`: give \`lint\` or \`test\`" >&2 && exit 2 ;;
esac
. "$(dirname "$0")/../../../sdk/java/tools/environment.sh"

tar -C "$repository" --exclude=target -c tests/interop/java_clients | tar -C "$scratch" -x
project=$scratch/tests/interop/java_clients

if [ "$part" != test ]; then
    maven --file "$project" --activate-profiles lint test-compile
    # Among the SDK's sources, these are checked by the SDK's rules.
    cp -R "$project/src" "$sdk/client/src/interop"
    # A quiet Maven would not list the violations.
    mvn --batch-mode "-Dmaven.repo.local=$cache/repository" --file "$sdk/client" --activate-profiles lint \
        checkstyle:check@google checkstyle:check@line-length >"$scratch/log" || { cat "$scratch/log" >&2 && exit 1; }
fi
if [ "$part" != lint ]; then
    maven --file "$project" test
fi
