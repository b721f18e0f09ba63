#!/usr/bin/env bash
# run.sh STEP...: runs checks, and prints the time of each and the errors. The Makefile sets the environment.
# CHANCERY_FULL=1 selects the long form of each step. A failed step is never retried, and does not stop the others.
# A+B+C runs B and then C at low priority beside A, which should be a step that mostly waits.
set -uo pipefail
cd "$(dirname "$0")/.." || exit
root=$PWD full=${CHANCERY_FULL:-}
export CHANCERY_BIN=$PWD/bin/chancery
fleet=TestD19AFleetComesBack # needs the processors to itself
rings='^Test(Ring|RingLeaves|D4PausedReplica|AgentOffDuringRotation|NACKBlocksRotation|D17Migration|UrgentRotations|IstiodCutOver)$'
clouds=awskms,gcpkms,azurekms
no_plugins=kustomize_disable_go_plugin_support # in GOFLAGS too, but -tags replaces that

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
failures=$scratch/failures # the first error of each failed test, printed last
touch "$failures"

gotest() {
	local verbose=false
	[[ $1 != -v ]] || verbose=true
	go test -json -vet=off -count=1 -timeout 30m "$@" | go -C "$root" run ./test/report -v=$verbose "$failures"
}

step_static() {
	if gofmt -l . | grep .; then exit 1; fi
	go mod tidy -diff
	local staticcheck module
	staticcheck=$(go tool -n staticcheck)
	for module in . deploy/image test/tools/apidiff; do
		(cd $module && go vet ./... && "$staticcheck" ./...)
	done
	CGO_ENABLED=1 go vet -tags $no_plugins,pkcs11,$clouds ./ca/keys/... ./internal/server
	CGO_ENABLED=1 "$staticcheck" -tags $no_plugins,pkcs11,awskms ./ca/keys/... ./internal/server
	"$staticcheck" -tags gcpkms,azurekms ./ca/keys/kms # with all three clouds, the stubs' helper would be unused
	bash test/tools/install.sh shellcheck actionlint
	"$CHANCERY_TOOLS/shellcheck" .ci/run test/run.sh test/{cluster,release}/testdata/*.sh deploy/release/*.sh
	"$CHANCERY_TOOLS/actionlint/bin/actionlint" -shellcheck "$CHANCERY_TOOLS/shellcheck" .github/workflows/*.yaml
	lint_python test/e2e/testdata/*.py internal/mesh/kuma/testdata/*.py
	lint_javascript internal/admin/console/assets/*.js test/console/testdata/*.js
}

lint_javascript() {
	bash test/tools/install.sh js-lint
	local modules=$CHANCERY_TOOLS/js-lint/node_modules
	NODE_PATH=$modules "$modules/.bin/eslint" --config test/tools/eslint.config.cjs "$@"
	"$modules/.bin/tsc" --noEmit --allowJs --checkJs --strict --target es2022 --lib es2022,dom,dom.iterable "$@"
}

lint_python() {
	bash test/tools/install.sh py-lint py-spiffe
	"$CHANCERY_TOOLS/py-lint" -m ruff check --no-cache --line-length 120 "$@"
	"$CHANCERY_TOOLS/py-lint" -m ruff format --no-cache --line-length 120 --diff "$@"
	"$CHANCERY_TOOLS/py-lint" -m mypy --strict --cache-dir /dev/null --python-executable "$CHANCERY_TOOLS/py-spiffe" "$@"
}

step_generated() {
	local before
	before=$(cat api/*/*.pb.go | sha256sum)
	make --no-print-directory generate
	[[ $before == "$(cat api/*/*.pb.go | sha256sum)" ]] || { echo "make generate changes the code"; exit 1; }
}

step_vulnerabilities() {
	# Its database is not reachable everywhere; what it finds counts only where it can look.
	if out=$(go tool govulncheck ./... 2>&1); then
		echo "$out" | tail -3
	elif ! grep -q '^Vulnerability #' <<<"$out" && # whose numbers may look like an HTTP status
		grep -qE 'dial tcp|lookup|no such host|connection refused|403|proxyconnect|i/o timeout|fetching vulnerabilities|HTTP GET' <<<"$out"; then
		echo "the vulnerability database cannot be reached from here; skipped"
	else
		echo "$out"
		exit 1
	fi
}

step_tools() { make --no-print-directory tools; }

step_build() { make --no-print-directory build; }

step_packages() {
	local -a packages
	mapfile -t packages < <(go list ./... | grep -vE '/test/(e2e|cluster)$')
	gotest -p 4 -parallel 4 -skip $fleet "${packages[@]}" # many tests wait for a process or the disk
	[[ -z $full ]] || gotest -run $fleet ./internal/agent
	(cd deploy/image && gotest ./...)
}

step_keystores() {
	local tags=$no_plugins,$clouds
	if "$(go env CC)" --version &>/dev/null; then
		tags+=,pkcs11
	else
		echo "no C compiler: the tests with SoftHSM2 are skipped"
		[[ ${CI:-} != true ]]
	fi
	gotest -tags $tags -run 'AWS|Azure|SoftHSM' ./ca/keys/kms ./ca/keys/pkcs11 ./internal/server
}

step_e2e() { gotest -v -parallel 6 -skip "$rings" ./test/e2e; }

step_rings() {
	local selected=$rings
	[[ $full ]] || selected='^TestRing$/^(root|compromise)$|^Test(D4PausedReplica|NACKBlocksRotation|UrgentRotations|IstiodCutOver)$'
	gotest -v -parallel 4 -run "$selected" ./test/e2e
}

step_cluster() { gotest -v -skip '^Test(ThreeNodes|Release)$' ./test/cluster; }

step_nodes() { CHANCERY_FULL=1 gotest -v -timeout 45m -run '^TestThreeNodes$' ./test/cluster; }

# It also shows that the commands build for macOS and Windows.
step_release() {
	bash test/tools/install.sh debian etcd envoy kubernetes node
	make --no-print-directory release
	CHANCERY_RELEASE=$root/dist gotest -v -p 1 -run '^TestRelease' ./test/release ./test/cluster
}

step_race() {
	gotest -race -short ./...
	gotest -race ./ca/store ./ca/store/postgres # -short skips their real databases
	gotest -race -run TestNode ./internal/agent
	gotest -race -tags pkcs11 -run SoftHSM ./ca/keys/pkcs11
}

# 30 s for parsers of unauthenticated input or of what decides who signs, 5 s for the rest.
step_fuzz() {
	bash test/fuzz.sh 30s 'FuzzCSR|csr FuzzMessages|FuzzToken|FuzzParseID|FuzzProfile|ca/files FuzzRead|FuzzPEM|FuzzParseCertificates' 5s
}

run_step() {
	printf '\n== %s\n' "$1"
	local started=$SECONDS result=ok status
	(set -e; "step_$1") # not in a condition, which would turn -e off
	status=$?
	((status == 0)) || result=FAILED
	printf '== %-16s %4d s  %s\n' "$1" $((SECONDS - started)) $result | tee -a "$scratch/results"
}

run_beside() {
	renice -n 10 -p $BASHPID >/dev/null
	for step; do run_step "$step"; done
}

for group; do
	IFS=+ read -ra steps <<<"$group"
	# A pipeline runs both in the foreground, where Ctrl-C reaches them.
	{ run_beside "${steps[@]:1}" &>"$scratch/beside"; } | run_step "${steps[0]}"
	cat "$scratch/beside"
done
echo
cat "$scratch/results"
printf '== %-16s %4d s\n' total $SECONDS
cat "$failures"
! grep -q FAILED "$scratch/results"
