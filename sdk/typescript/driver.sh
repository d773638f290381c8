#!/usr/bin/env bash
# Installs the SDK from a git URL and from its built package, and writes CACHE_FOLDER/driver, which uses the former.
# It tests the latter under Jest, against the node in PORTCULLIS_BIN.
set -euo pipefail
. "$(dirname "$0")/environment.sh"

# Jest is not a development dependency, because every installation from git would download it.
jest=jest@30.5.2
folder=$cache/${jest/@/-}
if [ ! -e "$folder/installed" ]; then
    npm install --loglevel error --prefix "$folder" "$jest"
    touch "$folder/installed"
fi
PATH=$folder/node_modules/.bin:$PATH

install() {
    rm -rf "$1"
    mkdir "$1"
    echo '{"private": true, "type": "module"}' >"$1/package.json"
    (cd "$1" && npm install --prefer-offline --loglevel error "${@:2}")
}

rm -f "$cache/driver"
copy_sources "$cache/repository"
cd "$cache/repository"
git init --quiet
git add .
git -c user.name=test -c user.email=test@example.invalid -c commit.gpgsign=false commit --quiet --message test
install "$cache/from-git" "git+file://$PWD#$(git rev-parse HEAD)::path:sdk/typescript"

cd sdk/typescript
npm ci --ignore-scripts --prefer-offline --loglevel error
npm pack --silent >/dev/null
install "$cache/from-package" "$PWD"/*.tgz

# Every entry point must load without Express, also through `require`, and the types must need nothing else.
for folder in from-git from-package; do
    (cd "$cache/$folder" && node --eval '
        for (const entry of ["", "/express", "/testing", "/v1/grants"]) require(`Portcullis-SDK${entry}`)')
done
cat >"$cache/from-package/types.ts" <<'END'
import { Client } from "Portcullis-SDK";
import { Grants } from "Portcullis-SDK/v1/grants";
export { startTestServer } from "Portcullis-SDK/testing";
export const { grants } = await new Client({ endpoints: [] }).stub(Grants).listGrants({ activeOnly: true });
END
commonjs=$cache/from-package/commonjs
mkdir "$commonjs"
echo '{"private": true}' >"$commonjs/package.json"
sed 's/^export const .* await /void /' "$cache/from-package/types.ts" >"$commonjs/types.ts"
options=(--ignoreConfig --noEmit --strict --typeRoots node_modules/@types --types node)
node_modules/.bin/tsc "${options[@]}" --module node16 "$cache/from-package/types.ts" "$commonjs/types.ts"
# The resolution `node10` ignores `exports`. Applications still use it, but TypeScript 7 has removed it.
node_modules/.bin/tsc6 "${options[@]}" --module commonjs --moduleResolution node10 --ignoreDeprecations 6.0 \
    --target es2022 --skipLibCheck "$commonjs/types.ts"

cp test/jest.cjs "$commonjs/client.test.js"
(cd "$commonjs" && jest --no-watchman --cacheDirectory "$cache/jest-cache")

cp "$repository/tests/interop/sdk/drivers/typescript/driver.js" "$cache/from-git"
printf '#!/usr/bin/env bash\nexec node %q\n' "$cache/from-git/driver.js" >"$cache/driver"
chmod +x "$cache/driver"
