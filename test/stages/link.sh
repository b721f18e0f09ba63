#!/bin/sh
# link.sh DIR TOOL ARG...: the -toolexec of the stages, which keeps each linked test in DIR.
# go test keeps none. It would link each again, for about two seconds, while the tests of other packages run.
set -eu
dir=$1
shift
export GOGC=400 # the compiler and the linker then need a fifth less processor time
case "${1##*/} $2" in "link -o") ;; *) exec "$@" ;; esac

output=$3
for arg; do
	case $arg in -buildid=*) id=${arg#*=} ;; esac
done
package=$dir/$TOOLEXEC_IMPORTPATH
kept=$package/${id%%/*}/${output##*/} # the first part of the ID is a hash of all the linker's inputs
if [ ! -x "$kept" ]; then
	"$@"
	mkdir -p "${kept%/*}"
	mv "$output" "$kept.$$"
	mv "$kept.$$" "$kept"
fi
touch "${kept%/*}"
# Another checkout may be running a version that was used recently, or be deleting the same ones.
find "$package" -mindepth 1 -maxdepth 1 -mmin +30 -exec rm -rf {} + || true

printf "#!/bin/sh\nexec '%s' \"\$@\"\n" "$(printf %s "$kept" | sed "s/'/'\\\\''/g")" >"$output"
chmod +x "$output"
