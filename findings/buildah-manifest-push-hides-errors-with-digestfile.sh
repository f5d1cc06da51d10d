#!/usr/bin/env bash
# buildah 1.28.2 from Debian 12: with --digestfile, a failed `buildah manifest push` prints no error,
# exits with 0 and writes an empty file.
#
# Output seen, for a registry that refuses the connection:
#   without --digestfile: 125, with it: 0, digest: ""
#
# Pilothouse first pushes without the flag, and rejects an empty digest. This script needs root, and
# the packages that buildah depends on.
set -euo pipefail

directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
apt-get download --quiet=2 'buildah=1.28.2*'
dpkg-deb --extract buildah_*.deb .
buildah() { usr/bin/buildah --root "$PWD/root" --runroot "$PWD/run" --storage-driver vfs "$@"; }

buildah commit --quiet --manifest index "$(buildah from scratch)" image > /dev/null
push() { buildah manifest push --all --quiet "$@" index docker://127.0.0.1:1/image:1 && echo 0 || echo $?; }
without=$(push)
with=$(push --digestfile digest)
echo "without --digestfile: $without, with it: $with, digest: \"$(cat digest)\""
[[ $without != 0 && $with == 0 ]]
