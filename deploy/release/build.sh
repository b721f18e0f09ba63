#!/usr/bin/env bash
# Builds a release into dist/, and publishes nothing. `make release` sets the environment.
set -euo pipefail
cd "$(dirname "$0")/../.."
: "${VERSION:?}" "${STAMP:?}" "${TARGETS:?}" "${IMAGE_REPOSITORY:?}"
export PATH=${CHANCERY_TOOLS:?}/packaging/bin:$PATH
work=$PWD/dist/.work image=$IMAGE_REPOSITORY:$VERSION

fail() {
	echo "release: $*" >&2
	exit 1
}

read -ra targets <<<"$TARGETS"
for target in "${targets[@]}"; do
	grep -qF "TARGETS \"$target\"" deploy/release/goreleaser.yaml || fail "unknown target $target; see docs/install/helm.md#build-a-release"
done
[[ $TARGETS == *linux/* ]] || fail "TARGETS needs a Linux target for the image"
[[ $IMAGE_REPOSITORY =~ ^([A-Za-z0-9.-]+(:[0-9]+)?/)?[a-z0-9]+([./_-]+[a-z0-9]+)*$ ]] ||
	fail "IMAGE_REPOSITORY must be a lowercase repository without a tag, such as registry.example/chancery"

# Files get the time of the commit, which GoReleaser does not read in a clone without a remote.
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct 2>/dev/null || date +%s)
SOURCE_DATE=$(date -u -d "@$SOURCE_DATE_EPOCH" +%FT%TZ)
export SOURCE_DATE_EPOCH SOURCE_DATE

# The binaries must depend only on the commit, and not on the caller's Go settings or on which tags the clone has.
export GOFLAGS=-buildvcs=false GOWORK=off
[[ -z $(go env GOEXPERIMENT) && $(go env GOFIPS140) == off ]] ||
	echo "release: with GOEXPERIMENT or GOFIPS140, only the same settings reproduce the binaries" >&2

rm -rf dist
mkdir -p "$work/units"
trap 'rm -rf "$work"' EXIT

# Packages own /usr/bin, and installs by hand /usr/local/bin.
for unit in deploy/systemd/*.service deploy/systemd/*.timer; do
	sed 's|/usr/local/bin/|/usr/bin/|' "$unit" >"$work/units/${unit##*/}"
done
# The man pages come from the help, and have the date SOURCE_DATE_EPOCH.
mkdir "$work/man"
CGO_ENABLED=0 go test -count=1 -vet=off -trimpath -tags kustomize_disable_go_plugin_support,noclientset ./cmd/chancery \
	-run '^TestManPages$' -man "$work/man" -man-version "$VERSION"
gzip -9n "$work"/man/*.1

goreleaser release --snapshot --timeout 2h --config deploy/release/goreleaser.yaml
find "$work/goreleaser" -maxdepth 1 -type f -name "chancery_${VERSION}_*" -exec mv {} dist \;

roots=()
for target in "${targets[@]}"; do
	[[ $target == linux/* ]] || continue
	arch=${target#*/}
	install -D "$work/goreleaser/linux-$arch"_*/chancery "$work/image-$arch/chancery"
	roots+=("$arch=$work/image-$arch")
done
go -C deploy/image run . -name "$image" -oci "$PWD/dist/chancery_${VERSION}_image.tar" "${roots[@]}"
digest=$(tar -xOf "dist/chancery_${VERSION}_image.tar" index.json | grep -oE 'sha256:[0-9a-f]{64}')
echo "$IMAGE_REPOSITORY@$digest" >"dist/chancery_${VERSION}_image.txt"

cp -rL deploy/helm/chancery "$work/chart"
sed -i "s|^image: \"\"|image: \"$image\"|" "$work/chart/values.yaml"
grep -qF "image: \"$image\"" "$work/chart/values.yaml" || fail 'values.yaml has no line image: "" to fill in'
helm package "$work/chart" --destination dist

(cd dist && sha256sum -- chancery* >SHA256SUMS)
echo "Built $VERSION in dist/. Its chart runs the image $image."
