#!/usr/bin/env bash
# package.sh DEPLOY BINARY VERSION FILE: makes a deb of a binary and the directory deploy of its source.
# It has what deploy/release/goreleaser.yaml installs, but takes a second to build. test/release checks the real one.
set -euo pipefail
deploy=$1 binary=$2 version=$3 file=$4
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
chmod 755 "$root"
cd "$root"

install -D "$binary" usr/bin/chancery
install -Dm644 -t usr/lib/systemd/system "$deploy"/systemd/*.{service,timer}
sed -i 's|/usr/local/bin/|/usr/bin/|' usr/lib/systemd/system/*
install -Dm644 -t etc/chancery "$deploy"/systemd/*.yaml
install -Dm644 "$deploy/systemd/chancery.sysusers" usr/lib/sysusers.d/chancery.conf
install -Dm644 "$deploy/systemd/chancery.tmpfiles" usr/lib/tmpfiles.d/chancery.conf
install -D "$deploy/release/postinstall.sh" DEBIAN/postinst
install "$deploy/release/preremove.sh" DEBIAN/prerm
install "$deploy/release/postremove.sh" DEBIAN/postrm
printf '/%s\n' etc/chancery/* >DEBIAN/conffiles
cat >DEBIAN/control <<EOF
Package: chancery
Version: $version
Architecture: $(dpkg --print-architecture)
Maintainer: The Chancery project
Description: Certificate authority and identity service for service meshes
EOF
dpkg-deb -Znone --root-owner-group --build . "$file"
