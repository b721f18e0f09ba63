#!/usr/bin/env bash
# Runs the linters, the cheap ones first, and reports every one that fails.
# `make lint` installs the tools and sets the environment.
set -uo pipefail
cd "$(dirname "$0")/.." || exit
no_plugins=kustomize_disable_go_plugin_support # in GOFLAGS too, but -tags replaces that
module=github.com/chancery-project/chancery
public=(trust trust/mtls trust/spiffebundle api/chanceryv1 api/istiosecurity) # the packages that the README supports

lint_format() {
	if "$(go env GOROOT)/bin/gofmt" -l . | grep .; then exit 1; fi
	go mod tidy -diff
}

lint_go() {
	local staticcheck dir status=0
	staticcheck=$(go tool -n staticcheck)
	for dir in . deploy/image; do
		(cd $dir && go vet ./...) || status=1
		(cd $dir && "$staticcheck" ./...) || status=1
	done
	((status == 0))
}

# The public packages keep the API of the previous release, apart from the names that it had deprecated.
lint_api() {
	local apidiff commit package status=0
	local moved='changed from \S+/internal/\S+/(\w+\.\w+) to \S+/\1$' # no other module could name that type
	apidiff=$(go tool -n apidiff)
	read -r commit _ <test/compat/releases.txt
	release=$(mktemp -d)
	trap 'rm -rf "$release"' EXIT
	git archive "$commit" | tar -x -C "$release" --exclude=deprecated.go
	for package in "${public[@]}"; do
		(cd "$release" && "$apidiff" -w api.out "$module/$package")
		"$apidiff" -incompatible "$release/api.out" "$module/$package" >"$release/changes"
		if grep -HvP --label="$package" "$moved" <"$release/changes"; then status=1; fi
	done
	((status == 0))
}

# Every function is reachable from the binary, except in the public packages and the few aids that tests of several
# packages need. deadcode takes most exported methods for reachable, so test/house checks those.
lint_dead_code() {
	local unreachable aids='internal/durable Inject|ca/replica Change|ca/revocation NewSet'
	aids+='|internal/network Simulate|ca/authority SinglePair'
	unreachable=$(go tool deadcode -tags $no_plugins -filter "^$module/" \
		-f '{{range .Funcs}}{{println $.Path .Name}}{{end}}' ./cmd/chancery)
	if grep -Ev "^$module/(($(IFS='|' && echo "${public[*]}")) |($aids)\b)|^$" <<<"$unreachable"; then
		echo "delete these unreachable functions, or move them into the tests that use them"
		exit 1
	fi
}

# The files behind build tags. With cgo, every package that imports net is compiled and analyzed again, so only those
# that need cgo get it.
lint_key_stores() {
	local staticcheck needs_cgo=(./ca/keys/pkcs11 ./ca/keys/hsmtest)
	staticcheck=$(go tool -n staticcheck)
	go vet -tags $no_plugins,pkcs11,awskms,gcpkms,azurekms ./ca/keys/... ./ca/keys/hsmtest ./server
	"$staticcheck" -tags $no_plugins,pkcs11,awskms ./ca/keys/... ./ca/keys/hsmtest ./server
	"$staticcheck" -tags gcpkms,azurekms ./ca/keys/kms # with all three clouds, the stubs' helper would be unused
	CGO_ENABLED=1 go vet -tags pkcs11 "${needs_cgo[@]}"
	CGO_ENABLED=1 "$staticcheck" -tags pkcs11 "${needs_cgo[@]}"
}

# A cloud's SDK is in the binary with its tag, and not without it.
lint_cloud_sdks() {
	local -A sdks=([awskms]=github.com/aws/aws-sdk-go-v2 [gcpkms]=cloud.google.com/go/kms [azurekms]=github.com/Azure/azure-sdk-for-go)
	local tag cloud packages linked
	for tag in '' "${!sdks[@]}"; do
		packages=$(go list -deps -tags "$tag" ./cmd/chancery)
		linked=
		for cloud in "${!sdks[@]}"; do
			[[ $packages != *"${sdks[$cloud]}"* ]] || linked+=$cloud
		done
		[[ $linked == "$tag" ]] || { echo "a build with the tag '$tag' has the SDKs of '$linked'"; exit 1; }
	done
}

lint_shell() {
	"$CHANCERY_TOOLS/shellcheck" .ci/run test/*.sh test/stages/*.sh test/{cluster,internal/hosts,lifecycle}/testdata/*.sh \
		test/cluster/testdata/lifecycle/*.sh deploy/release/*.sh
	"$CHANCERY_TOOLS/actionlint/bin/actionlint" -shellcheck "$CHANCERY_TOOLS/shellcheck" .github/workflows/*.yaml
}

lint_javascript() {
	set -- diagnose/console/assets/*.js test/console/testdata/*.js
	local modules=$CHANCERY_TOOLS/js-lint/node_modules
	NODE_PATH=$modules "$modules/.bin/eslint" --config test/tools/eslint.config.cjs "$@"
	"$modules/.bin/tsc" --noEmit --allowJs --checkJs --strict --target es2022 --lib es2022,dom,dom.iterable "$@"
	NODE_PATH=$modules "$modules/.bin/eslint" --config test/tools/eslint.config.cjs examples/nodejs/*.mjs
	"$modules/.bin/tsc" --noEmit --allowJs --checkJs --strict --skipLibCheck --target es2022 --lib es2022 \
		--module nodenext --typeRoots "$modules/@types" --types node examples/nodejs/*.mjs
}

lint_java() {
	set -- examples/java/*.java test/e2e/testdata/programs/SpiffePeer.java test/lifecycle/testdata/*.java \
		test/cluster/testdata/lifecycle/*.java
	classes=$(mktemp -d)
	trap 'rm -rf "$classes"' EXIT
	"$CHANCERY_TOOLS/jdk/bin/javac" -J-XX:TieredStopAtLevel=1 -Xlint:all -Werror -d "$classes" \
		-cp "$CHANCERY_TOOLS/java-spiffe.jars/*" "$@"
	"$CHANCERY_TOOLS/checkstyle" -c test/tools/checkstyle.xml "$@"
}

lint_python() {
	flask=test/agreement/testdata/app.py
	set -- test/{applications,e2e,lifecycle}/testdata/*.py mesh/kuma/testdata/*.py examples/python/*.py \
		test/cluster/testdata/lifecycle/*.py
	"$CHANCERY_TOOLS/py-lint" -m ruff check --no-cache --line-length 120 "$@" test/site/*.py "$flask"
	"$CHANCERY_TOOLS/py-lint" -m ruff format --no-cache --line-length 120 --diff "$@" test/site/*.py "$flask"
	"$CHANCERY_TOOLS/py-lint" -m mypy --strict --cache-dir /dev/null --python-executable "$CHANCERY_TOOLS/py-spiffe" "$@"
	"$CHANCERY_TOOLS/py-lint" -m mypy --strict --cache-dir /dev/null --python-executable "$CHANCERY_TOOLS/py-flask" "$flask"
}

lint_site() {
	"$CHANCERY_TOOLS/py-lint" -m mypy --strict --cache-dir /dev/null --python-executable "$CHANCERY_TOOLS/py-mkdocs" test/site/*.py
	site=$(mktemp -d)
	trap 'rm -rf "$site"' EXIT
	"$CHANCERY_TOOLS/py-mkdocs" -B -m mkdocs build --config-file test/site/mkdocs.yml --site-dir "$site"
}

# It generates in a copy, so that the tree stays as it is.
lint_generated() {
	copy=$(mktemp -d)
	trap 'rm -rf "$copy"' EXIT
	tar -c --exclude=./.git --exclude=./.tools --exclude=./bin --exclude=./dist . | tar -x -C "$copy"
	(cd "$copy" && go generate ./...)
	diff -rq -x .git -x .tools -x bin -x dist . "$copy" || { echo "run make generate"; exit 1; }
}

status=0
for check in format cloud_sdks shell python javascript java site generated api go dead_code key_stores; do
	started=$SECONDS
	(set -e; "lint_$check") # not in a condition, which would turn -e off
	# shellcheck disable=SC2181
	if (($? == 0)); then result=ok; else result=FAIL; fi
	printf '%-4s %-16s %d s\n' $result $check $((SECONDS - started))
	[[ $result == ok ]] || status=1
done
((status == 0))
