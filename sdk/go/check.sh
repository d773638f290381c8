#!/usr/bin/env bash
# Lints the SDK, its driver and its example, and tests the SDK against the node in PORTCULLIS_BIN: check.sh CACHE_FOLDER
set -euo pipefail
. "$(dirname "$0")/tools/environment.sh"

"$sdk/generate.sh" "$scratch/stubs"
if ! diff -rq "$scratch/stubs" "$sdk/portcullisv1" >&2; then
    echo "the Go stubs are stale: run sdk/go/generate.sh, and commit the result" >&2
    exit 1
fi

staticcheck=$(go -C "$sdk/tools" tool -n staticcheck)
for module in sdk/go sdk/go/tools tests/interop/sdk/drivers/go examples/go; do
    cd "$repository/$module"
    gofmt -d .
    go vet ./...
    "$staticcheck" ./...
done

go -C "$sdk" test -race -count=1 ./...
