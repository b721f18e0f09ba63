#!/usr/bin/env bash
# advisories.sh [FLAG...]: fails if the product reaches a known vulnerability, or if the database cannot be read. It
# needs the network, so the hosted workflows run it, and .ci/run does not. The flags are govulncheck's, such as -db.
set -uo pipefail
cd "$(dirname "$0")/.." || exit
govulncheck=$(go tool -n govulncheck) || exit

# The words in the product's build constraints, without those that the platform decides.
tags=$(grep -rh --include='*.go' --exclude='*_test.go' --exclude-dir={test,examples} '^//go:build' -- */ |
	cut -d' ' -f2- | grep -oE '\w+' | sort -u |
	grep -vxF "$(go tool dist list | tr / '\n'; printf '%s\n' unix cgo race)" | paste -sd,)

status=0
scan() { # DIRECTORY GOOS CGO_ENABLED TAGS FLAG...
	echo "== $1 for $2, with the tags: ${4:-none}"
	GOOS=$2 CGO_ENABLED=$3 "$govulncheck" -C "$1" -tags "kustomize_disable_go_plugin_support,$4" "${@:5}" ./... ||
		status=1
}
scan . linux 1 "$tags" "$@"
scan . linux 0 '' "$@"
scan cmd/chancery darwin 0 '' "$@"
scan cmd/chancery windows 0 '' "$@"
scan deploy/image linux 0 '' "$@"
((status == 0))
