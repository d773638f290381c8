#!/usr/bin/env bash
# Installs the package as a user would, and writes the drivers for tests/interop/sdk: `driver.sh CACHE_FOLDER`.
set -euo pipefail
mkdir -p "${1:?usage: driver.sh CACHE_FOLDER}"
cache=$(cd "$1" && pwd)
here=$(cd "$(dirname "$0")" && pwd)
installed=$cache/installed
export PYTHONDONTWRITEBYTECODE=1 PIP_DISABLE_PIP_VERSION_CHECK=1
unset "${!GIT_@}"

if ! cmp -s "$here/requirements-driver.txt" "$installed/requirements.txt"; then
    python3 -m venv --clear "$installed"
    "$installed/bin/pip" install --quiet --requirement "$here/requirements-driver.txt"
    cp "$here/requirements-driver.txt" "$installed/requirements.txt"
fi
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
mkdir -p "$scratch/repository/sdk"
cp -R "$here" "$scratch/repository/sdk"
cp -R "$here/../../proto" "$here/../../LICENSE" "$scratch/repository"
cd "$scratch/repository"
git init --quiet
git add .
git -c user.name=test -c user.email=test@example.com -c commit.gpgsign=false commit --quiet --no-verify --message test
cd "$scratch"

# This builds the wheel from the sdist, which shows that the sdist is complete.
"$installed/bin/python" -m build --outdir dist repository/sdk/python >build.log 2>&1 || { cat build.log >&2; exit 1; }
"$installed/bin/pip" install --quiet --no-deps --no-compile --target wheel dist/*.whl
"$installed/bin/pip" install --quiet --no-deps --no-compile --force-reinstall \
    "git+file://$scratch/repository#subdirectory=sdk/python"
"$installed/bin/pip" check >check.log || { cat check.log >&2; exit 1; }
diff -r wheel/portcullis_client "$installed"/lib/python*/site-packages/portcullis_client

cp "$here/../../tests/interop/sdk/drivers/python/driver.py" "$cache/driver.py"
for suffix in "" -async; do
    printf '#!/usr/bin/env bash\nGRPC_VERBOSITY=ERROR exec %q %q %s\n' "$installed/bin/python" "$cache/driver.py" "${suffix:+--async}" >"$cache/driver$suffix"
    chmod +x "$cache/driver$suffix"
done
