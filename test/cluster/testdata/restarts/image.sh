#!/usr/bin/env bash
# image.sh TOOLS OUT: builds an image with nginx, etcd and app/, and one with Once.java. It also gives the nodes
# cert-manager's program.
set -euo pipefail
tools=$1 out=$2 root=$2/restarts here=test/cluster/testdata/restarts
install -D -t "$root/bin" "$tools"/{nginx,etcd}
ldd "$tools"/{nginx,etcd} | grep -o '/[^ ]* (' | tr -d ' (' | sort -u | while read -r library; do
	install -D "$library" "$root$library"
done
CGO_ENABLED=0 go build -trimpath -ldflags '-s -w' -o "$root/bin/app" ./$here/app
go -C deploy/image run . -name images.test/restarts:1 -entrypoint /bin/app "$(go env GOARCH)=$root"

"$tools/jdk/bin/javac" -proc:none -d "$out/java/app" $here/Once.java
bash test/cluster/testdata/java.sh "$tools" "$out" java.logging
cp "$tools"/cert-manager{,.yaml} "$out"
