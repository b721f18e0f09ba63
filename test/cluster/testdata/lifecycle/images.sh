#!/usr/bin/env bash
# images.sh TOOLS OUT: builds the judges' images. Those for Java and Python are large, and go into OUT/libraries, which
# a node does not import by itself.
set -euo pipefail
tools=$1 out=$2 here=test/cluster/testdata/lifecycle

# add_libraries ROOT FILE...: copies the shared libraries that the files need.
add_libraries() {
	ldd "${@:2}" | grep -o '/[^ ]* (' | tr -d ' (' | sort -u | while read -r library; do
		install -D "$library" "$1$library"
	done
}
image() { go -C deploy/image run . -name "images.test/${1##*/}:1" -entrypoint "$2" "$(go env GOARCH)=$1"; }

root=$out/judge
install -D "$tools/node/bin/busybox" "$root/bin/sh"
install -D "$tools/nginx" "$root/bin/nginx"
add_libraries "$root" "$tools/nginx"
CGO_ENABLED=0 go build -trimpath -ldflags '-s -w' -o "$root/bin/judge" ./$here/judge
image "$root" judge

root=$out/libraries/java
install -D -t "$root/app" "$tools"/java-spiffe.jars/*.jar
"$tools/jdk/bin/javac" -proc:none -cp "$root/app/*" -d "$root/app" $here/Judge.java
bash test/cluster/testdata/java.sh "$tools" "$out/libraries" java.logging,java.naming,jdk.unsupported

root=$out/libraries/python
python=$("$tools/py-spiffe" -c 'import os, sys; print(os.path.realpath(sys.executable))')
stdlib=$("$tools/py-spiffe" -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')
install -D "$python" "$root$python"
tar -ch --exclude={test,site-packages,__pycache__,'config-*',idlelib,ensurepip} -C / "${stdlib#/}" | tar -x -C "$root"
cp -r "$tools/py-spiffe.packages" "$root/app"
cp $here/judge.py "$root/app"
mapfile -t modules < <(find "$stdlib/lib-dynload" "$tools/py-spiffe.packages" -name '*.so')
add_libraries "$root" "$python" "${modules[@]}"
image "$root" "$python /app/judge.py"
