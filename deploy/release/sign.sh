#!/usr/bin/env bash
# Signs the release in dist/ with a key: `make sign` its checksums, and `make sign-image` its image in the registry.
# No transparency log is used, so signing tells nobody else about a private build.
set -euo pipefail
cd "$(dirname "$0")/../.."
export PATH=${CHANCERY_TOOLS:?}/packaging/bin:$PATH

fail() {
	echo "sign: $*" >&2
	exit 1
}

[[ ${SIGNING_KEY:-} ]] || fail "set SIGNING_KEY to a Cosign key file or a KMS URI; see docs/install/helm.md#build-a-release"
key=${SIGNING_KEY/#\~\//$HOME/} # not every shell expands it in an argument of make
[[ $key == *://* || -f $key ]] || fail "SIGNING_KEY is neither a KMS URI nor a file; a relative path starts at $PWD"
[[ -f dist/SHA256SUMS ]] || fail "dist has no release; run make release first"
(cd dist && sha256sum --check --strict --quiet SHA256SUMS) || fail "dist has changed since it was built"

with_key=(--yes --key "$key" --use-signing-config=false --tlog-upload=false)
if [[ $1 == sign ]]; then
	cosign sign-blob "${with_key[@]}" --bundle dist/SHA256SUMS.sigstore.json dist/SHA256SUMS >/dev/null
	chmod 644 dist/SHA256SUMS.sigstore.json
	echo "Signed dist/SHA256SUMS."
else
	# By digest, because someone may have pushed another image under the tag.
	image=$(<"dist/chancery_${VERSION:?}_image.txt")
	[[ ${IMAGE_REPOSITORY:?} == localhost/chancery ]] || image=$IMAGE_REPOSITORY@${image#*@}
	# Cosign takes any other name for one on Docker Hub.
	[[ $image =~ ^[^/]*[.:][^/]*/ ]] ||
		fail "${image%@*} names no registry; set IMAGE_REPOSITORY to the repository to which you pushed the image"
	# By default, Kyverno and policy-controller read only the format of Cosign 2.
	for new in true false; do
		cosign sign "${with_key[@]}" --new-bundle-format=$new --recursive "$image" ||
			fail "cannot sign $image; Cosign needs a usable key, and the image pushed there with its digest preserved"
	done
	echo "Signed $image."
fi
