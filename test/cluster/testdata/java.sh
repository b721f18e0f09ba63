#!/usr/bin/env bash
# java.sh TOOLS OUT [MODULES]: builds an image with a part of a JDK, by default as much as examples/java needs.
set -euo pipefail
tools=$1 root=$2/java modules=${3:-jdk.compiler,jdk.zipfs}
home=$(dirname "$(dirname "$(realpath "$tools/jdk/bin/java")")")
"$home/bin/jlink" --add-modules "java.base,jdk.crypto.ec,$modules" --no-header-files --no-man-pages \
	--output "$root/usr/local"
ldd "$home"/bin/java "$home"/lib/{server/libjvm,lib{java,jimage,net,nio,zip}}.so | grep -o '/[^ ]* (' | tr -d ' (' |
	sort -u | while read -r library; do
	case $(realpath "$library") in
	"$home"/*) ;;
	"$(realpath "$tools")"/*) install -D "$library" "$root/usr/local/lib/${library##*/}" ;;
	*) install -D "$library" "$root$library" ;;
	esac
done
install -d -m 1777 "$root/tmp"
go -C deploy/image run . -name images.test/java:1 -entrypoint java "$(go env GOARCH)=$root"
