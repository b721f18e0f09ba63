# Runs the stages of a suite side by side, and then prints their table. test/stages/table.go defines them.
name: Stages

on:
  workflow_call:
    inputs:
      suite:
        type: string
        required: true
      reuse:
        description: Whether a stage is left out if it has passed with the same hash.
        type: boolean
        default: false

permissions:
  contents: read

env:
  CHANCERY_RESULTS: /tmp/results
  IMAGE_REPOSITORY: ${{ vars.IMAGE_REPOSITORY || 'localhost/chancery' }}
  SUITE: ${{ inputs.suite }}

jobs:
  list:
    runs-on: ubuntu-24.04
    container: golang:1.27-bookworm
    outputs:
      stages: ${{ steps.list.outputs.stages }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - id: list
        run: |
          git config --global --add safe.directory "$PWD"
          stages=$(make -s stages DO=list STAGE="$SUITE")
          echo "stages=$stages" >>"$GITHUB_OUTPUT"

  stage:
    needs: list
    name: ${{ matrix.stage }}
    strategy:
      fail-fast: false
      matrix:
        include: ${{ fromJSON(needs.list.outputs.stages) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    # The tests need Debian, and root for the namespaces of their clusters.
    container:
      image: golang:1.27-bookworm
      options: --privileged --init
    env:
      STAGE: ${{ matrix.stage }}
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # test/compat builds the previous release
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          stage: ${{ matrix.stage }}
      # New inputs can find faults in unchanged code.
      - if: inputs.reuse && matrix.stage != 'fuzz' && matrix.stage != 'repeat'
        uses: actions/cache@v4 # saves only if the job succeeds
        with:
          path: /tmp/results
          key: result-${{ matrix.stage }}-${{ matrix.hash }}
      - run: make stages DO=finish STAGE="$STAGE"
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: result-${{ matrix.stage }}
          path: /tmp/results
      - if: matrix.stage == 'release' && !inputs.reuse
        uses: actions/upload-artifact@v4
        with:
          name: dist
          path: dist
          if-no-files-found: error

  table:
    needs: stage
    if: ${{ !cancelled() }}
    runs-on: ubuntu-24.04
    container: golang:1.27-bookworm
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          pattern: result-*
          merge-multiple: true
          path: /tmp/results
      - run: |
          git config --global --add safe.directory "$PWD"
          make stages DO=check STAGE="$SUITE"
