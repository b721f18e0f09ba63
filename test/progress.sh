#!/bin/sh
# progress.sh go build -v ARG...: runs the build, and prints counts in place of its lists of modules and packages.
{
	"$@" 2>&1
	echo "exit code $?"
} | {
	modules=0
	packages=0
	while IFS= read -r line; do
		case $line in
		'exit code '*) exit "${line##* }" ;;
		'go: downloading '*)
			modules=$((modules + 1))
			[ $((modules % 25)) != 1 ] || echo "  downloading module $modules"
			;;
		*[[:space:]:]* | '') printf '%s\n' "$line" ;;
		*)
			packages=$((packages + 1))
			[ $((packages % 100)) != 0 ] || echo "  compiling package $packages"
			;;
		esac
	done
	exit 1
} >&2
