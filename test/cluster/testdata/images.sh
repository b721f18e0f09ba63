#!/usr/bin/env bash
# images.sh TOOLS OUT: builds the product's image as users do, and those of pod sandboxes, BusyBox, Envoy and app/.
set -euo pipefail
tools=$1 out=$2 arch=$(go env GOARCH)
# The test of a release brings the product's image.
[[ -e $out/chancery-$arch.tar ]] ||
	make --no-print-directory image IMAGE=images.test/chancery:1 ARCHS="$arch" IMAGE_DIR="$out"

install -D "$tools/node/bin/busybox" "$out/pause/busybox"
go -C deploy/image run . -name images.test/pause:1 -entrypoint '/busybox sleep 9999999' "$arch=$out/pause"

for applet in sh httpd sleep timeout wget; do install -D "$tools/node/bin/busybox" "$out/busybox/bin/$applet"; done
go -C deploy/image run . -name images.test/busybox:1 -entrypoint sh "$arch=$out/busybox"

install -D "$tools/envoy" "$out/envoy/usr/local/bin/envoy"
ldd "$tools/envoy" | grep -o '/[^ ]*' | while read -r library; do install -D "$library" "$out/envoy$library"; done
go -C deploy/image run . -name images.test/envoy:1 -entrypoint envoy "$arch=$out/envoy"

CGO_ENABLED=0 go build -trimpath -ldflags '-s -w' -o "$out/app/app" ./test/cluster/testdata/app
go -C deploy/image run . -name images.test/app:1 -entrypoint /app "$arch=$out/app"
