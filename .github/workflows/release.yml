# Builds the packages of a tag, and keeps them as artifacts of the run. It publishes nothing.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  packages:
    strategy:
      matrix:
        arch: [amd64, arm64]
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      image: rust:1.100-bookworm
      # buildah creates namespaces and mounts.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: ./.ci/prepare-container ${{ matrix.arch }}
      - run: ./deploy/release.sh --arch ${{ matrix.arch }} --out dist
      - uses: actions/upload-artifact@v7
        with:
          name: raft-dm-${{ matrix.arch }}
          path: dist
          if-no-files-found: error
