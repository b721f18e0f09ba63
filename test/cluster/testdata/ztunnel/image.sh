#!/usr/bin/env bash
# image.sh TOOLS OUT: builds an image of $ZTUNNEL_BIN, and copies two of Istio's charts from $ISTIO_CHARTS.
set -euo pipefail
out=$2

install -D "$ZTUNNEL_BIN" "$out/ztunnel/ztunnel"
ldd "$ZTUNNEL_BIN" | grep -o '/[^ ]*' | while read -r library; do install -D "$library" "$out/ztunnel$library"; done
go -C deploy/image run . -name images.test/ztunnel:1 -entrypoint /ztunnel "$(go env GOARCH)=$out/ztunnel"
mkdir "$out/istio"
cp -r "$ISTIO_CHARTS"/{base,ztunnel} "$out/istio"
