# shellcheck shell=bash
# Sourced by check.sh and driver.sh, whose first argument is the cache folder.

if [ $# -eq 0 ]; then
    echo "usage: $0 CACHE_FOLDER" >&2
    exit 2
fi
mkdir -p "$1"
cache=$(cd "$1" && pwd)
repository=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
export npm_config_update_notifier=false npm_config_audit=false npm_config_fund=false
export npm_config_cache=$cache/npm-cache BUF_CACHE_DIR=$cache/buf-cache

# Copies what the package is built from into an empty folder, because building writes beside the sources.
copy_sources() {
    rm -rf "$1"
    mkdir -p "$1"
    tar -C "$repository" -c --exclude node_modules --exclude dist --exclude gen --exclude '*.tgz' proto sdk/typescript |
        tar -C "$1" -x
}
