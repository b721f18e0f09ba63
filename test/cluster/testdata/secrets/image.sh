#!/usr/bin/env bash
# image.sh TOOLS OUT: builds the image of app/, and gives the nodes cert-manager's program.
set -euo pipefail
tools=$1 root=$2/secrets
CGO_ENABLED=0 go build -trimpath -ldflags '-s -w' -o "$root/app" ./test/cluster/testdata/secrets/app
go -C deploy/image run . -name images.test/secrets:1 -entrypoint /app "$(go env GOARCH)=$root"
cp "$tools"/cert-manager{,.yaml} "$2"
