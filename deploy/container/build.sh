#!/bin/sh
# Builds the container image from a binary and this machine's libraries. See docs/operate/operating.md.
set -eu

if [ $# -lt 1 ] || [ $# -gt 3 ] || [ ! -x "$1" ] || [ ! -f "$1" ]; then
    echo "usage: [BUILDER=buildah|podman|docker] $0 BINARY [TAG [ARCHIVE]]" >&2
    echo "BINARY is an executable file, such as target/release/portcullis from \`cargo xtask build\`" >&2
    echo "ARCHIVE is a file to save the image to, for \`docker load\`" >&2
    exit 2
fi
binary=$1
tag=${2:-localhost/portcullis:latest}
builder=${BUILDER:-buildah}
here=$(dirname "$0")

umask 022
context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT
rootfs=$context/rootfs

install -D -m 755 "$binary" "$rootfs/usr/bin/portcullis"
version=$("$rootfs/usr/bin/portcullis" --version)
libraries=$(ldd "$rootfs/usr/bin/portcullis")
for library in $(echo "$libraries" | grep -o '/[^ ]*'); do
    install -D -m 755 "$library" "$rootfs$library"
    # Before glibc 2.34, name resolution is in libraries that are loaded on demand.
    for module in "$(dirname "$library")/libnss_dns.so.2" "$(dirname "$library")/libnss_files.so.2"; do
        if [ -f "$module" ]; then install -D -m 755 "$module" "$rootfs$module"; fi
    done
done

install -D -m 644 "$here/../../LICENSE" "$rootfs/usr/share/doc/portcullis/LICENSE"
for file in /etc/ssl/certs/ca-certificates.crt /usr/share/doc/libc6/copyright /usr/share/doc/libstdc++6/copyright; do
    if [ -f "$file" ]; then install -D -m 644 "$file" "$rootfs$file"; fi
done

mkdir -p "$rootfs/etc" "$rootfs/var/lib" "$context/volume"
mkdir -m 1777 "$rootfs/tmp"
mkdir -m 770 "$context/volume/portcullis"
echo 'portcullis:x:65532:65532::/var/lib/portcullis:/sbin/nologin' >"$rootfs/etc/passwd"
echo 'portcullis:x:65532:' >"$rootfs/etc/group"
printf 'passwd: files\ngroup: files\nhosts: files dns\n' >"$rootfs/etc/nsswitch.conf"

# The default format of buildah and podman has no health check.
export BUILDAH_FORMAT=docker
"$builder" build --file "$here/Containerfile" --label "org.opencontainers.image.version=${version#portcullis }" \
    --tag "$tag" "$context"

if [ $# -eq 3 ]; then
    case $builder in
        *buildah) "$builder" push "$tag" "docker-archive:$3:$tag" ;;
        *) "$builder" save --output "$3" "$tag" ;;
    esac
fi
