#!/bin/sh
# Writes the plain manifests, which are the chart with its default values.
# Needs helm: deploy/test-tools/conda-install.sh helm.
#   deploy/helm/render.sh [--check]      with --check, changes nothing, and fails if the manifests are outdated
set -eu
cd "$(dirname "$0")"
PATH=${RAFT_DM_CACHE:-$HOME/.cache/raft-dm}/conda/helm/bin:$PATH

helm lint --quiet --strict --kube-version 1.34.0 raft-dm
# The manifests must have only fields that the oldest supported Kubernetes knows.
for name in masters workers network-policy; do
    objects=$(helm template raft-dm raft-dm --kube-version 1.25.0 --show-only "templates/$name.yaml")
    text=$(
        echo '# deploy/helm/render.sh generates this file from the chart. See docs/guides/kubernetes.md.'
        printf '%s\n' "$objects" | sed '1d; /^# Source: /d'
    )
    if [ "${1:-}" != --check ]; then
        printf '%s\n' "$text" >"../kubernetes/$name.yaml"
    elif ! printf '%s\n' "$text" | diff -u "../kubernetes/$name.yaml" -; then
        echo 'the manifests differ from the chart; run deploy/helm/render.sh' >&2
        exit 1
    fi
done
