# shellcheck shell=bash disable=SC2154
# Part of deploy/release.sh: tarball, Debian package and image, in $work/out.

make_site() {
    if deploy/manual.sh --available; then
        deploy/manual.sh --out "$work/site" >/dev/null
    else
        echo "The manual is included only as Markdown, because its site needs mdBook: ./deploy/manual.sh installs it"
    fi
}

# Collects the files that the tarball and the package share, laid out as under /usr.
make_tree() {
    local program tree=$work/$name
    local share=$tree/share
    local doc=$share/doc/raft-dm
    mkdir -p "$tree"/lib/{systemd/system,sysusers.d} "$share"/{bash-completion/completions,zsh/vendor-completions} \
        "$share/fish/vendor_completions.d" "$doc" "$share/raft-dm"
    cp -rl "$work/bin" "$tree/bin"
    cp deploy/systemd/*.service "$tree/lib/systemd/system"
    cp deploy/systemd/raft-dm.sysusers "$tree/lib/sysusers.d/raft-dm.conf"
    for program in "${programs[@]}"; do
        run_program "$program" man "$share/man/man1" >/dev/null
        run_program "$program" completion bash >"$share/bash-completion/completions/$program"
        run_program "$program" completion zsh >"$share/zsh/vendor-completions/_$program"
        run_program "$program" completion fish >"$share/fish/vendor_completions.d/$program.fish"
    done
    gzip -9n "$share"/man/man1/*

    # These files are not under share/doc, which minimal systems exclude.
    cp -r deploy/{samples,kubernetes,hooks} "$share/raft-dm"
    mkdir "$share/raft-dm/helm"
    cp -r deploy/helm/raft-dm "$share/raft-dm/helm"
    [ ! -d deploy/monitoring ] || cp -r deploy/monitoring "$share/raft-dm"
    run_program dm-master --print-sample-config >"$share/raft-dm/samples/dm-master.toml"
    run_program dm-worker --print-sample-config >"$share/raft-dm/samples/dm-worker.toml"
    run_program dmctl operate-source --print-sample-config >"$share/raft-dm/samples/source.yaml"
    sed -i "s|image: localhost/raft-dm:.*|image: localhost/raft-dm:$version|" "$share"/raft-dm/{kubernetes,samples}/*.yaml
    sed -i -E "s/^(version|appVersion): .*/\\1: $version/" "$share/raft-dm/helm/raft-dm/Chart.yaml"

    cp -r README.md CHANGELOG.md SECURITY.md docs "$work/copyright" "$doc"
    [ ! -d "$work/site" ] || cp -r "$work/site" "$doc/html"
    chmod -R u=rwX,go=rX "$tree"
}

make_tarball() {
    local top=$work/top/$name
    mkdir -p "$top/share/doc/raft-dm"
    cp LICENSE "$top/share/doc/raft-dm"
    cp /usr/share/common-licenses/LGPL-2.1 "$top/share/doc/raft-dm/LICENSE.glibc"
    cp -rl "$work/$name"/* "$top"
    # The tarball is unpacked into /usr/local.
    sed -i 's|=/usr/bin/|=/usr/local/bin/|' "$top"/lib/systemd/system/*
    mv "$top"/share/zsh/{vendor-completions,site-functions}
    tar -C "$work/top" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$epoch" -c "$name" \
        | gzip -n >"$work/out/$name.tar.gz"
}

make_debian_package() {
    local root=$work/debian maintainer
    maintainer=${RAFT_DM_MAINTAINER:-raft-dm maintainers <raft-dm@example.invalid>}
    mkdir -p "$root"/{DEBIAN,etc/raft-dm,var/lib/raft-dm}
    cp -rl "$work/$name" "$root/usr"
    cp "$root"/usr/share/raft-dm/samples/dm-{master,worker}.toml "$root/etc/raft-dm"
    install -m 755 deploy/debian/{postinst,prerm,postrm} "$root/DEBIAN"
    install -m 644 deploy/debian/conffiles "$root/DEBIAN"
    sed -e "s|@VERSION@|$version|; s|@ARCHITECTURE@|$architecture|; s|@GLIBC@|$glibc|; s|@MAINTAINER@|$maintainer|" \
        -e "s|@SIZE@|$(du -sk "$root" | cut -f 1)|" deploy/debian/control >"$root/DEBIAN/control"
    (cd "$root" && find usr -type f -print0 | sort -z | xargs -0 md5sum >DEBIAN/md5sums)
    # Higher levels of xz take more than a minute.
    SOURCE_DATE_EPOCH=$epoch dpkg-deb --root-owner-group -Zxz -z1 --build "$root" \
        "$work/out/raft-dm_${version}_$architecture.deb" >/dev/null
}

make_image() {
    if ! command -v buildah >/dev/null; then
        echo "The image is not built, because it needs buildah: sudo apt-get install buildah"
        return
    fi
    mkdir -p "$work"/image/{data,root/tmp}
    chmod 1777 "$work/image/root/tmp"
    cp -rl "$work/bin" "$work/copyright" "$work/image"
    # `dm-chaos attack` runs shell commands, and the image has no shell.
    rm -f "$work/image/bin/dm-chaos"
    build_image programs ''

    if [ ${#emulator[@]} -gt 0 ]; then
        echo "The image for hooks is not built, because apt has no packages for $architecture: build it on such a machine"
        return
    fi
    local command root=$work/image/hooks-root status=0
    deploy/release/unpack-packages.sh "$root" busybox socat mariadb-client-core || status=$?
    # Only apt's own exit code means that the packages are unavailable. Any other failure must end the release.
    if [ "$status" -eq 100 ]; then
        echo "The image for hooks is not built, because it needs Debian's packages: sudo apt-get update"
        return
    fi
    [ "$status" -eq 0 ] || return "$status"
    for command in $("$root/usr/bin/busybox" --list); do
        [ -e "$root/usr/bin/$command" ] || ln -s busybox "$root/usr/bin/$command"
    done
    install -D --target-directory "$root/usr/share/raft-dm/hooks" deploy/hooks/*
    build_image hooks -hooks
}

# Builds a stage of the Containerfile. The suffix ends the tag and the name of the archive.
build_image() {
    local stage=$1 suffix=$2
    local tag=localhost/raft-dm:$version$suffix
    # A separate store leaves the machine's images unchanged.
    local buildah=(buildah --root "$work/storage" --runroot "$work/run" --storage-driver vfs)
    "${buildah[@]}" build --quiet --isolation chroot --timestamp "$epoch" --tag "$tag" --target "$stage" \
        --arch "$architecture" \
        --label "org.opencontainers.image.version=$version" --file deploy/container/Containerfile "$work/image" >/dev/null
    # The archive has the format of `docker save`. Older versions of buildah cannot read it compressed.
    "${buildah[@]}" push --quiet "$tag" "docker-archive:$work/out/$name-image$suffix.tar:$tag"
}
