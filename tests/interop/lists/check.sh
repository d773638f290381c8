#!/usr/bin/env bash
# Builds and lints the recipes of examples/lists, and runs suite.py on them: `check.sh CACHE_FOLDER [lint | OPTION…]`.
# PORTCULLIS_BIN names the node's binary.
set -euo pipefail
mkdir -p "${1:?usage: $0 CACHE_FOLDER [lint | OPTION…]}"
root=$(cd "$1" && pwd)
here=$(cd "$(dirname "$0")" && pwd)
checkout=$(cd "$here/../../.." && pwd)
recipes=$checkout/examples/lists
built=$root/built

(
    . "$checkout/sdk/typescript/environment.sh" "$root/node"
    copy_sources "$built"
    cp "$here"/package{,-lock}.json "$built"
    for folder in "$built" "$built/sdk/typescript"; do
        cd "$folder"
        npm ci --ignore-scripts --prefer-offline --loglevel error >/dev/null
    done
    PATH=$PWD/node_modules/.bin:$PATH
    npm run --silent generate
    tsc
    # Inside the package, these import it by its name without being installed.
    mkdir lists
    cp "$recipes/recipe.ts" "$here/driver.js" lists
    sed s/service.ts/recipe.ts/ "$checkout/examples/typescript/tsconfig.json" >lists/tsconfig.json
    tsc --project lists
    eslint --max-warnings 0 lists
)
(
    . "$checkout/sdk/go/tools/environment.sh" "$root/go"
    mkdir "$scratch/recipe"
    cd "$scratch"
    cp "$here"/{go.mod,go.sum,driver.go} .
    cp "$recipes/recipe.go" recipe
    ln -s "$sdk" sdk
    gofmt -d .
    go vet ./...
    "$(go -C "$sdk/tools" tool -n staticcheck)" ./...
    go build -o "$built/driver" .
)
. "$checkout/examples/documents/environment.sh" "$root/python" "${2:-}"
mypy --strict --cache-dir "$cache/mypy" "$recipes/recipe.py"
[ "${2:-}" != lint ] || exit 0
PYTHONPATH=$PYTHONPATH:$PWD/tests:$recipes python "$here/suite.py" --built "$built" "${@:2}"
