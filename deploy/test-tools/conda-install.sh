#!/bin/sh
# Installs programs from conda-forge into ${RAFT_DM_CACHE:-$HOME/.cache/raft-dm}/conda/NAME. Needs no root.
#   deploy/test-tools/conda-install.sh [NAME...]
# The names are mysql-5.7, mysql-8.0 and mysql-8.4 (the default), nextest, helm (version 3), helm-4, kubernetes, mdbook,
# cargo-deny and actionlint.
# Uses micromamba or conda if one is on PATH, otherwise py-rattler from PyPI. Safe to run again, and concurrently.
set -eu

tools=$(dirname "$0")
cache=${RAFT_DM_CACHE:-$HOME/.cache/raft-dm}
mkdir -p "$cache/conda"
base=$(cd "$cache/conda" && pwd)

create_environment() {
    prefix=$1
    shift
    for tool in micromamba conda; do
        if command -v "$tool" >/dev/null 2>&1; then
            "$tool" create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "$@"
            return
        fi
    done
    python=$("$tools/python-tool.sh" py-rattler python)
    "$python" "$tools/rattler_install.py" "$prefix" "$@"
}

install_packages() {
    prefix=$base/$1 check=$2
    shift 2
    exec 9>"$prefix.lock"
    flock 9
    if [ -f "$prefix/installed" ] && [ "$(cat "$prefix/installed")" = "$*" ]; then
        return 0
    fi
    echo "installing $* in $prefix"
    rm -rf "$prefix"
    create_environment "$prefix" "$@"
    "$prefix/bin/${check% *}" "${check#* }"
    # An environment contains its own path, so it cannot be renamed into place. This file marks it as complete.
    echo "$*" >"$prefix/installed"
}

[ $# -gt 0 ] || set -- mysql-5.7 mysql-8.0 mysql-8.4
for name; do
    case $name in
        mysql-5.7) install_packages "$name" 'mysqld --version' mysql=5.7.20 ;;
        # The client package has mysqlbinlog, with which dm-chaos audits a target.
        mysql-8.0) install_packages "$name" 'mysqld --version' mysql-server=8.0.33 mysql-client=8.0.33 ;;
        mysql-8.4) install_packages "$name" 'mysqld --version' mysql-server=8.4.2 mysql-client=8.4.2 ;;
        nextest) install_packages "$name" 'cargo-nextest --version' 'cargo-nextest>=0.9.132' ;;
        helm) install_packages "$name" 'helm version' kubernetes-helm=3 ;;
        helm-4) install_packages "$name" 'helm version' kubernetes-helm=4 ;;
        kubernetes)
            install_packages "$name" 'kubelet --version' kubernetes-server=1.34 kubernetes-node=1.34 kubernetes-client=1.34 \
                etcd coredns
            ;;
        mdbook) install_packages "$name" 'mdbook --version' mdbook=0.5 mdbook-mermaid=0.17 ;;
        cargo-deny) install_packages "$name" 'cargo-deny --version' cargo-deny=0.19 ;;
        actionlint) install_packages "$name" 'actionlint --version' actionlint=1.7 ;;
        *) echo "unknown name $name; the first lines of $0 list the names" >&2; exit 2 ;;
    esac
done
