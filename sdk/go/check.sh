#!/usr/bin/env bash
# Lints the SDK, its driver and its example, and tests the SDK against the node in PORTCULLIS_BIN:
# `check.sh CACHE_FOLDER [lint|test]`
set -euo pipefail
case ${2:-both} in
    lint | test | both) part=${2:-both} ;;
    *) echo "unknown part \`$2\`: give \`lint\` or \`test\`" >&2 && exit 2 ;;
esac
. "$(dirname "$0")/tools/environment.sh"
# These tests need nodes of their own.
unset PORTCULLIS_TEST_ENDPOINT

if [ "$part" != test ]; then
    "$sdk/generate.sh" "$scratch/stubs"
    if ! diff -rq "$scratch/stubs" "$sdk/portcullisv1" >&2; then
        echo "the Go stubs are stale: run sdk/go/generate.sh, and commit the result" >&2
        exit 1
    fi

    staticcheck=$(go -C "$sdk/tools" tool -n staticcheck)
    for module in sdk/go sdk/go/tools sdk/go/oteltest tests/interop/sdk/drivers/go examples/go; do
        cd "$repository/$module"
        gofmt -d .
        go vet ./...
        "$staticcheck" ./...
    done
fi
if [ "$part" != lint ]; then
    go -C "$sdk" test -race -count=1 ./...
    go -C "$sdk/oteltest" test -race -count=1 ./...
fi
