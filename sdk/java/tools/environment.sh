# shellcheck shell=bash
# Sourced by check.sh and driver.sh, whose first argument is the cache folder. Maven works on a copy of the sources in it.
if [ $# -eq 0 ]; then
    echo "usage: $0 CACHE_FOLDER" >&2
    exit 2
fi
mkdir -p "$1"
cache=$(cd "$1" && pwd)
repository=$(cd "$(dirname "${BASH_SOURCE[0]}")/../../.." && pwd)
scratch=$(mktemp -d "$cache/build.XXXXXX")
trap 'rm -rf "$scratch"' EXIT
sdk=$scratch/sdk/java
driver=$scratch/tests/interop/sdk/drivers/java
tar -C "$repository" --exclude=target -c proto/portcullis/v1 sdk/java tests/interop/sdk/drivers/java | tar -C "$scratch" -x

# These runs are too short for the optimizing compiler to pay off.
export MAVEN_OPTS="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xshare:auto -Djansi.noreset=true ${MAVEN_OPTS:-}"
# Otherwise Maven contacts every repository that a dependency's POM names.
export MAVEN_ARGS="--ignore-transitive-repositories ${MAVEN_ARGS:-}"
maven() {
    # `--quiet` would hide the findings of the linters, which are warnings.
    mvn --batch-mode -Dorg.slf4j.simpleLogger.defaultLogLevel=warn "-Dmaven.repo.local=$cache/repository" "$@"
}

# The stubs take most of a build's time, so they are built only when their inputs have changed.
inputs=$(cat "$scratch"/proto/portcullis/v1/*.proto "$sdk/pom.xml" "$sdk/stubs/pom.xml" | sha256sum)
stamp=$cache/repository/dev/portcullis/portcullis-stubs/inputs.sha256
if [ ! -f "$stamp" ] || [ "$(cat "$stamp")" != "$inputs" ]; then
    rm -f "$stamp"
    maven --file "$sdk" --projects stubs --also-make install
    echo "$inputs" >"$stamp"
fi
