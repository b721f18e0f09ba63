# Builds and tests the release of a tag, pushes its image, signs both, and drafts the release. deploy/release/README.md
# has the settings.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  IMAGE_REPOSITORY: ${{ vars.IMAGE_REPOSITORY }}

jobs:
  settings:
    runs-on: ubuntu-24.04
    container: golang:1.27-bookworm
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Check the tag and the settings
        run: |
          version=$(make -s version)
          [ "$GITHUB_REF_NAME" = "v$version" ] || { echo "the tag must be v$version, as in Chart.yaml"; exit 1; }
          grep -qxF "## $version" CHANGELOG.md || { echo "CHANGELOG.md has no heading for $version"; exit 1; }
          [ -n "$IMAGE_REPOSITORY" ] || { echo "set the repository variable IMAGE_REPOSITORY"; exit 1; }

  # No earlier result counts. The stage release uploads the files that it tested, as the artifact dist.
  stages:
    needs: settings
    uses: ./.github/workflows/stages.yaml
    with:
      suite: full

  advisories:
    needs: settings
    uses: ./.github/workflows/advisories.yaml

  # The only job with credentials. It runs no code from the repository.
  publish:
    needs: [stages, advisories]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      id-token: write # Cosign signs with this workflow's identity
    steps:
      - uses: sigstore/cosign-installer@v4.0.0
        with:
          cosign-release: v3.0.4
      - uses: actions/download-artifact@v4
        with:
          name: dist
      - run: sha256sum --check SHA256SUMS
      - name: Push and sign the image
        env:
          REGISTRY_USER: ${{ secrets.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          version=${GITHUB_REF_NAME#v}
          skopeo login --username "$REGISTRY_USER" --password-stdin "${IMAGE_REPOSITORY%%/*}" <<<"$REGISTRY_PASSWORD"
          cosign login --username "$REGISTRY_USER" --password-stdin "${IMAGE_REPOSITORY%%/*}" <<<"$REGISTRY_PASSWORD"
          # The tag comes last, so that it never names an unsigned image.
          archive=oci-archive:chancery_${version}_image.tar image=$(cat "chancery_${version}_image.txt")
          skopeo copy --all --preserve-digests "$archive" "docker://$image"
          cosign sign --yes --recursive "$image"
          # By default, Kyverno and policy-controller read only the format of Cosign 2.
          cosign sign --yes --recursive --new-bundle-format=false --use-signing-config=false "$image"
          skopeo copy --all --preserve-digests "$archive" "docker://$IMAGE_REPOSITORY:$version"
      - name: Sign the checksums
        run: cosign sign-blob --yes --bundle SHA256SUMS.sigstore.json SHA256SUMS
      - name: Verify both as a user would
        run: |
          signer=(--certificate-identity "$GITHUB_SERVER_URL/$GITHUB_WORKFLOW_REF"
            --certificate-oidc-issuer https://token.actions.githubusercontent.com)
          cosign verify-blob "${signer[@]}" --bundle SHA256SUMS.sigstore.json SHA256SUMS
          cosign verify "${signer[@]}" "$IMAGE_REPOSITORY:${GITHUB_REF_NAME#v}"
      - name: Draft the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Chancery ${GITHUB_REF_NAME#v}" \
            --notes "Read the upgrade steps in CHANGELOG.md first." ./*
