# Runs the stages that have not passed on the present code: the tests each night, and the benchmarks on request.
name: Full

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      suite:
        type: choice
        options: [full, bench]

permissions:
  contents: read

jobs:
  stages:
    uses: ./.github/workflows/stages.yaml
    with:
      suite: ${{ inputs.suite || 'full' }}
      reuse: true
