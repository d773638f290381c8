#!/bin/sh
# Builds into FOLDER/build the stock gRPC clients that test and measure examples/service-config.json. FOLDER/python is a Python
# environment with the packages of python/requirements.txt.
set -eu
folder=$(cd "$1" && pwd)
here=$(cd "$(dirname "$0")" && pwd)
repository=$here/../../..
build=$folder/build
rm -rf "$build"
mkdir -p "$build/examples"
cd "$build/examples"
cp -R "$here/go" "$here/python" "$repository/examples/service-config.json" .
"$folder/python/bin/python" -m grpc_tools.protoc -I "$repository/proto" --python_out=python --grpc_python_out=python \
    --plugin=protoc-gen-go="$(go -C go tool -n protoc-gen-go)" --go_out=module=portcullis:go \
    --plugin=protoc-gen-go-grpc="$(go -C go tool -n protoc-gen-go-grpc)" --go-grpc_out=module=portcullis:go \
    "$repository"/proto/portcullis/v1/*.proto
go -C go build -o "$build/go-example" main.go channel.go
go -C go build -o "$build/go-load" load.go channel.go
