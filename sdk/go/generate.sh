#!/usr/bin/env bash
# Regenerates the stubs in portcullisv1 from the repository's Protobuf files, or writes them to the given folder.
set -euo pipefail
sdk=$(cd "$(dirname "$0")" && pwd)
output=$(realpath -m "${1:-$sdk/portcullisv1}")
cd "$sdk/tools"
fresh=$(mktemp -d)
trap 'rm -rf "$fresh"' EXIT
go tool generate ../../../proto "$fresh" "$(go tool -n protoc-gen-go)" "$(go tool -n protoc-gen-go-grpc)"
mkdir -p "$output"
rm -f "$output"/*.pb.go
cp "$fresh"/*.pb.go "$output"
