# shellcheck shell=bash
# Sourced by check.sh and driver.sh, whose first argument is the cache folder. Everything that Go writes goes into it.
if [ $# -eq 0 ]; then
    echo "usage: $0 CACHE_FOLDER" >&2
    exit 2
fi
mkdir -p "$1"
cache=$(cd "$1" && pwd)
sdk=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
repository=$(cd "$sdk/../.." && pwd)
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

# Telemetry is turned off only by a file in the configuration folder. GOENV keeps the user's settings, such as a proxy.
GOENV=${GOENV:-${XDG_CONFIG_HOME:-$HOME/.config}/go/env}
export GOENV XDG_CONFIG_HOME=$cache/config
go telemetry off

export GOCACHE=$cache/build GOMODCACHE=$cache/modules STATICCHECK_CACHE=$cache/staticcheck GOWORK=off
# -trimpath lets checkouts share the build cache, and -modcacherw lets `rm` remove the folder.
export GOFLAGS="-buildvcs=false -trimpath -modcacherw"
