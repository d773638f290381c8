#!/bin/sh
# Builds the examples and the benchmark's clients into FOLDER/build. FOLDER/python is a Python environment with the
# packages of examples/python/requirements.txt.
set -eu
folder=$(cd "$1" && pwd)
cd "$(dirname "$0")/../../.."
build=$folder/build
rm -rf "$build"
mkdir "$build"
cp -R examples proto "$build"
export PYTHON="$folder/python/bin/python"
"$build/examples/generate.sh" python
"$build/examples/generate.sh" go
cp tests/interop/failover/load.py "$build/examples/python"
cp tests/interop/failover/load.go "$build/examples/go"
cd "$build/examples/go"
go build -o "$build/go-example" main.go channel.go
go build -o "$build/go-load" load.go channel.go
