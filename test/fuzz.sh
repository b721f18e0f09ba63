#!/usr/bin/env bash
# Runs the fuzz targets, as many at once as there are processors, each with one worker.
#
#   fuzz.sh TIME [PATTERN [REST]]   PATTERN selects targets by "DIRECTORY NAME", such as 'FuzzCSR' or 'ca/'. They run
#                                   for TIME each, and the others for REST if that is given.
#
# All targets run, also after one fails. The input that failed is saved in testdata/fuzz beside the target; commit it
# with the fix.
set -euo pipefail
cd "$(dirname "$0")/.."
export fuzztime=${1:-30s} pattern=${2:-.} rest=${3:-}
scratch=$(mktemp -d) corpus=$(go env GOCACHE)/fuzz/$(go list -m)
export scratch corpus
trap 'rm -rf "$scratch"' EXIT

# fuzz_package DIRECTORY: links the package's tests once, and runs each of its targets.
fuzz_package() {
	local dir=${1#./} binary=$scratch/${1//\//_}.test target time out execs status=0
	local -a targets
	mapfile -t targets < <(grep -hoE '^func Fuzz\w+' "$dir"/*_test.go | cut -d' ' -f2)
	for target in "${targets[@]}"; do
		time=$rest
		if grep -qE "$pattern" <<<"$dir $target"; then time=$fuzztime; fi
		[[ $time ]] || continue
		[[ -e $binary ]] || GOGC=400 go test -vet=off -c -fuzz . -o "$binary" "./$dir" || return 1
		# A long minimization of inputs would take the whole time.
		if out=$(cd "$dir" && "$binary" -test.run '^$' -test.fuzz "^$target\$" -test.fuzztime "$time" \
			-test.fuzzminimizetime 10x -test.parallel 1 -test.fuzzcachedir "$corpus/$dir" </dev/null 2>&1); then
			execs=$(grep -oE 'execs: [0-9]+' <<<"$out" | tail -1)
			echo "ok   $dir $target: ${execs:-no execs} in $time"
		else
			printf 'FAIL %s %s\n%s\n' "$dir" "$target" "$out"
			status=1
		fi
	done
	rm -f "$binary"
	return $status
}
export -f fuzz_package

# shellcheck disable=SC2016
grep -rlE '^func Fuzz' --include='*_test.go' . | xargs dirname | sort -u |
	xargs -r -P "$(nproc)" -n 1 bash -c 'fuzz_package "$0"'
