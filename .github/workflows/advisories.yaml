# Looks for known vulnerabilities that the product reaches: each day, and for the release workflow.
name: Advisories

on:
  schedule:
    - cron: "43 5 * * *"
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  govulncheck:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container: golang:1.27-bookworm
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: |
          git config --global --add safe.directory "$PWD"
          make advisories
