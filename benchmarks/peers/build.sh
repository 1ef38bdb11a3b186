#!/bin/bash
# Builds the hashicorp/raft and cowsql benchmark programs in build/peers. Requires Debian 12 or 13 and g++.
# The libraries and Go come from Debian 13's packages. They are only unpacked, so nothing is installed and root is not needed.
set -euo pipefail

sources=$(realpath "$(dirname "$0")")
build=$(realpath --canonicalize-missing "$sources/../../build/peers")
usr=$build/root/usr

packages=(
    libraft-dev
    golang-1.24-{go,src}
    golang-github-hashicorp-{raft,raft-boltdb}-dev
    golang-github-syndtr-goleveldb-dev
    # Dependencies of the Go libraries above:
    golang-github-hashicorp-{go-hclog,go-msgpack,go-immutable-radix,golang-lru}-dev
    golang-github-{armon-go-metrics,boltdb-bolt,fatih-color,golang-snappy,mattn-go-isatty,mattn-go-colorable}-dev
    golang-golang-x-sys-dev
)

# apt-get for Debian 13, with package lists that are separate from the system's.
apt_get_trixie() {
    apt-get -qq -o Dir::Etc::sourcelist="$build/apt/sources.list" -o Dir::Etc::sourceparts=/dev/null \
        -o Dir::State::Lists="$build/apt/lists" -o Dir::Cache="$build/apt" "$@"
}

unpack_packages() {
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
    if [ -z "$mirror" ]; then
        echo "apt knows no Debian mirror. Use Debian 12 or 13, and run 'apt-get update' first." >&2
        exit 1
    fi
    mkdir -p "$build"/{apt/lists/partial,debs,root}
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror trixie main" > "$build/apt/sources.list"
    cd "$build/debs"
    apt_get_trixie update
    apt_get_trixie download "${packages[@]}"
    apt-get -qq download libuv1-dev liblz4-dev  # from this system's release, to match its C library
    for package in *.deb; do
        dpkg --extract "$package" "$build/root"
    done
    for package in *.deb; do
        dpkg-deb --show "$package"
    done > "$build/versions"
}

if [ ! -e "$build/versions" ]; then
    unpack_packages
fi

cd "$sources"
GOROOT=$usr/lib/go-1.24 GOPATH=$usr/share/gocode GOCACHE=$build/cache GO111MODULE=off GOTOOLCHAIN=local CGO_ENABLED=0 \
    "$usr/lib/go-1.24/bin/go" build -o "$build/hashicorp" hashicorp_*.go

if [ cowsql_member.cpp -nt "$build/cowsql" ]; then
    g++ -O2 -std=c++17 -I"$usr/include" cowsql_member.cpp "$usr"/lib/*/{libraft.a,libuv*.a,liblz4.a} -pthread -o "$build/cowsql"
fi
