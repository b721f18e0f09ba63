#!/usr/bin/env bash
# image.sh TOOLS OUT: builds an image with only the program judge.
set -euo pipefail
out=$2
CGO_ENABLED=0 go build -trimpath -ldflags '-s -w' -o "$out/judge/judge" ./test/cluster/testdata/lifecycle/judge
go -C deploy/image run . -name images.test/judge:1 -entrypoint /judge "$(go env GOARCH)=$out/judge"
