#!/usr/bin/env bash
# Builds CACHE_FOLDER/driver on the SDK as a user gets it, from a git URL: driver.sh CACHE_FOLDER
set -euo pipefail
. "$(dirname "$0")/tools/environment.sh"

# git maps this reserved name to the temporary repository, and may use no other protocol.
host=git.portcullis.invalid
unset "${!GIT_@}"
export GIT_CONFIG_GLOBAL=$scratch/gitconfig GIT_CONFIG_NOSYSTEM=1
git config --global "url.file://$scratch/origin.insteadOf" "https://$host/portcullis"
git config --global protocol.allow never
git config --global protocol.file.allow always
git config --global user.name Test
git config --global user.email "test@$host"

mkdir -p "$scratch/origin/sdk"
cp -R "$sdk" "$scratch/origin/sdk/go"
cp "$repository/LICENSE" "$scratch/origin"
git -C "$scratch/origin" init --quiet --initial-branch=main
git -C "$scratch/origin" add .
# With a fixed date, the same files get the same version, which the build cache knows.
GIT_AUTHOR_DATE=2026-01-01T00:00:00Z GIT_COMMITTER_DATE=2026-01-01T00:00:00Z git -C "$scratch/origin" commit --quiet --message=SDK
rm -rf "${GOMODCACHE:?}/$host" "$GOMODCACHE/cache/download/$host" "$GOMODCACHE/cache/vcs"

cp -R "$repository/tests/interop/sdk/drivers/go" "$scratch/driver"
cd "$scratch/driver"
# These are the commands of README.md.
export GOPRIVATE=$host/portcullis.git
go mod edit -replace "portcullis.invalid/portcullis=$host/portcullis.git/sdk/go@main"
go mod tidy

go mod verify >/dev/null
installed=$(go list -m -f '{{.Dir}}' portcullis.invalid/portcullis)
if [[ $installed != "$GOMODCACHE/$host/"* || ! -f $installed/LICENSE || -e $installed/tools ]]; then
    echo "the module in $installed must come from git, with its license and without its tools" >&2
    exit 1
fi
go build portcullis.invalid/portcullis/...
go build -o "$cache/driver" .
