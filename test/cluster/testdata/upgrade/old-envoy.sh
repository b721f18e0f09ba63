#!/usr/bin/env bash
# old-envoy.sh TOOLS OUT: builds an image with the oldest Envoy.
set -euo pipefail
tools=$1 out=$2
install -D "$tools/envoy-oldest" "$out/old-envoy/usr/local/bin/envoy"
ldd "$tools/envoy-oldest" | grep -o '/[^ ]*' | while read -r library; do install -D "$library" "$out/old-envoy$library"; done
go -C deploy/image run . -name images.test/envoy:old -entrypoint envoy "$(go env GOARCH)=$out/old-envoy"
