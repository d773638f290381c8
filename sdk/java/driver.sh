#!/usr/bin/env bash
# Builds CACHE_FOLDER/driver on the SDK as a user gets it, from the installed jar: driver.sh CACHE_FOLDER
set -euo pipefail
. "$(dirname "$0")/tools/environment.sh"

maven --file "$sdk/client" -Dmaven.test.skip install
maven --file "$driver" package

rm -rf "$cache/driver-jars"
mv "$driver/target/jars" "$cache/driver-jars"
cat >"$cache/driver" <<'SCRIPT'
#!/bin/sh
exec java --enable-native-access=ALL-UNNAMED -XX:TieredStopAtLevel=1 -XX:+UseSerialGC \
    -cp "$(dirname "$0")/driver-jars/*" dev.portcullis.driver.Driver
SCRIPT
chmod +x "$cache/driver"
