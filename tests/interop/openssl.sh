#!/usr/bin/env bash
# Verifies the certificates of real nodes with OpenSSL in strict mode, across rotations between generated and imported CAs.
# Usage: openssl.sh PORTCULLIS
set -euo pipefail

binary=$(realpath "$1")
unset "${!PORTCULLIS_@}"
folder=$(mktemp -d)
node=
trap '[ -z "$node" ] || { kill "$node"; wait "$node"; } || true; rm -rf "$folder"' EXIT
cd "$folder"

fail() {
    echo "FAILED: $*" >&2
    tail -n 5 node.log out.txt >&2
    exit 1
}

# Repeats a command until it succeeds.
await() {
    for _ in $(seq 300); do
        if "$@" > out.txt 2>&1; then return; fi
        sleep 0.1
    done
    fail "waited for: $*"
}

# authority NAME SUBJECT KEY_TYPE [OPTION...] creates NAME.crt, NAME.key and NAME.pem, which has both.
authority() {
    openssl req -x509 -config /dev/null -utf8 -subj "$2" -newkey "$3" -nodes -days 3650 -keyout "$1.key" -out "$1.crt" \
        -addext basicConstraints=critical,CA:true -addext keyUsage=critical,keyCertSign,cRLSign \
        -addext subjectKeyIdentifier=hash "${@:4}" 2> out.txt || fail "cannot create $1"
    cat "$1.crt" "$1.key" > "$1.pem"
}

# verified CA_FILE [NAME] checks a handshake, and then the presented chain, trusting only CA_FILE.
verified() {
    local strict=(-x509_strict -purpose sslserver -CAfile "$1" -no-CApath -no-CAstore -verify_hostname "${2:-lb.example.com}")
    openssl s_client -connect "$PORTCULLIS_ENDPOINT" -showcerts -verify_return_error "${strict[@]}" < /dev/null > chain.txt &&
        openssl verify "${strict[@]}" -untrusted chain.txt chain.txt
}

is_signed_by() {
    verified "$@" && [ "$(openssl x509 -in chain.txt -noout -issuer_hash)" = "$(openssl x509 -in "$1" -noout -subject_hash)" ]
}

# rotate FROM TO rotates to TO.pem, or to a generated CA if there is no such file, and then drops FROM.
rotate() {
    local own=()
    [ ! -e "$2.pem" ] || own=(--authority-file "$2.pem")
    "$binary" cluster authority rotate "${own[@]}" > out.txt
    await sh -c '[ "$(grep -c BEGIN data/tls/ca.crt)" = 2 ]'
    awk '/BEGIN/ { n++ } n == 2' data/tls/ca.crt > "$2.crt"
    await is_signed_by "$2.crt" lb.example.com
    verified "$1.crt" > out.txt 2>&1 || fail "the cross-certificate from $1 to $2"
    drop "$1"
    echo "ok: $1 to $2"
}

drop() {
    "$binary" cluster authority drop "$(openssl x509 -in "$1.crt" -outform DER | sha256sum | cut -d ' ' -f 1)" > out.txt
    await sh -c '[ "$(grep -c BEGIN data/tls/ca.crt)" = 1 ]'
}

openssl ecparam -name prime256v1 -out p256.txt
openssl ecparam -name secp384r1 -out p384.txt
authority domain "/DC=com/DC=example/CN=Issuing CA" rsa:2048
authority multivalued "/C=DE/O=Müller/OU=a/OU=b+serialNumber=7/emailAddress=ca@example.com/CN=$(printf 'x%.0s' {1..60})" ec:p384.txt
authority edwards "/DC=org/DC=example" ed25519
authority root "/DC=com/DC=example/CN=Root CA" ec:p256.txt
authority intermediate "/DC=com/DC=example/CN=Intermediate" ec:p256.txt -CA root.crt -CAkey root.key -addext authorityKeyIdentifier=keyid
authority constrained "/CN=Constrained" ec:p256.txt -addext "nameConstraints=critical,permitted;DNS:example.com"
authority expiring "/CN=Expiring" ec:p256.txt -days 30

"$binary" serve --tls --node-id 1 --data-dir data --clock-sync ignore --authority-file domain.pem --tls-name lb.example.com \
    --listen 127.0.0.1:0 --peer-listen 127.0.0.1:0 --http-listen 127.0.0.1:0 2> node.log &
node=$!
await grep '"serving"' node.log
PORTCULLIS_ENDPOINT=$(sed -n 's/.*"serving".*"client":"\([^"]*\)".*/\1/p' node.log)
export PORTCULLIS_ENDPOINT PORTCULLIS_CA_FILE=data/tls/ca.crt
verified domain.crt > out.txt 2>&1 || fail "the first certificate"
if verified root.crt > out.txt 2>&1; then fail "an unrelated CA verifies the node"; fi
PORTCULLIS_API_KEY=$("$binary" cluster init --admin user:root 2> out.txt)
export PORTCULLIS_API_KEY

rotate domain generated
rotate generated regenerated
rotate regenerated multivalued
rotate multivalued edwards

# OpenSSL needs the root of an intermediate CA.
"$binary" cluster authority rotate --authority-file intermediate.pem > out.txt
await sh -c '[ "$(grep -c BEGIN data/tls/ca.crt)" = 2 ]'
verified edwards.crt > out.txt 2>&1 || fail "the cross-certificate of an intermediate"
drop edwards
await verified root.crt
echo "ok: an intermediate"

if "$binary" cluster authority rotate --authority-file constrained.pem 2> out.txt; then fail "name constraints are accepted"; fi
grep -q "name constraints" out.txt || fail "the reason for refusing name constraints"
if "$binary" cluster status | grep AUTHORITY_ENDS; then fail "an early alarm"; fi
"$binary" cluster authority rotate --authority-file expiring.pem > out.txt
await sh -c '"$0" cluster status | grep AUTHORITY_ENDS' "$binary"
echo "ok: refusal and alarm"
