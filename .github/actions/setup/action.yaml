name: Set up
description: Adds what the stages need to a Debian container with Go, and restores a stage's build cache.
inputs:
  stage:
    description: The name of the stage.
    required: true
runs:
  using: composite
  steps:
    - shell: bash
      run: |
        git config --global --add safe.directory "$PWD"
        apt-get update
        apt-get install --yes --no-install-recommends python3-pip bzip2 zstd iproute2 iptables nftables systemd jq
    - uses: actions/setup-node@v4
      with:
        node-version: 22
    - uses: mamba-org/setup-micromamba@v2
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
    # Not the tools themselves, some of which link to Debian packages. They rebuild quickly from these.
    - uses: actions/cache@v4
      with:
        path: |
          /go/pkg/mod
          ~/.cache/go-build
        key: go-${{ inputs.stage }}-${{ hashFiles('go.sum', 'test/tools/*/go.sum') }}
        restore-keys: go-${{ inputs.stage }}-
