#!/bin/sh
# Installs into FOLDER what run.py needs. The versions are in go/go.mod, requirements.txt and package-lock.json.
set -eu
mkdir -p "$1"
folder=$(cd "$1" && pwd)
cd "$(dirname "$0")"

# One module graph and one set of flags, so that each package is compiled once.
export CGO_ENABLED=0
go -C go build -buildvcs=false -o "$folder/" tool ./sdk
go -C go test -c -vet=off -o "$folder/suites" ./suites

python3 -m venv "$folder/python"
"$folder/python/bin/python" -m pip install --quiet --disable-pip-version-check -r requirements.txt

cp package.json package-lock.json "$folder"
cd "$folder"
npm ci --silent --ignore-scripts --no-audit --no-update-notifier
