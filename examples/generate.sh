#!/bin/sh
# Generates the stubs that the examples import: `generate.sh python` or `generate.sh go`.
# Both use the protoc of the Python package grpcio-tools. PYTHON names the interpreter that has it.
set -eu
cd "$(dirname "$0")"
protoc() {
    "${PYTHON:-python3}" -m grpc_tools.protoc -I ../proto "$@" ../proto/portcullis/v1/*.proto
}
case "${1:-}" in
python)
    protoc --python_out=python --grpc_python_out=python
    ;;
go)
    protoc --plugin=protoc-gen-go="$(go -C go tool -n protoc-gen-go)" --go_out=module=portcullis:go \
        --plugin=protoc-gen-go-grpc="$(go -C go tool -n protoc-gen-go-grpc)" --go-grpc_out=module=portcullis:go
    ;;
*)
    echo "usage: $0 python|go" >&2
    exit 2
    ;;
esac
