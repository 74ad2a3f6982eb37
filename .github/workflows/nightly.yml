# CONTRIBUTING.md, under "GitHub workflows", states what the runner needs.
name: nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency: nightly

jobs:
  all-tests:
    runs-on: [self-hosted, linux, x64]
    timeout-minutes: 480
    steps:
      - uses: actions/checkout@v7
        with:
          # The upgrade tests build the earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version-file: .node-version
      - run: ./tests/run.sh --full --extended --optimise
