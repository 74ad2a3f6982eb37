name: gate

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: gate-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  gate:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      image: rust:1.100-bookworm
      # Tests mount file systems and create network namespaces. They kill processes, which --init reaps.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          # The commit's hash selects tests. GitHub's merge commit would have a new hash whenever main moves.
          ref: ${{ github.event.pull_request.head.sha || github.sha }}
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version-file: .node-version
      - run: ./.ci/prepare-container
      - run: ./.ci/run
