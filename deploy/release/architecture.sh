# shellcheck shell=bash disable=SC2034,SC2154
# Part of deploy/release.sh: the names and tools that depend on $architecture, which is Debian's name of the processor.

# Sets `machine` (as `uname -m` prints it), Rust's `target`, the version of `glibc`, and the `emulator` if one is needed.
select_architecture() {
    if [ "$architecture" = "$(dpkg --print-architecture)" ]; then
        machine=$(uname -m)
        target=$(rustc --print host-tuple)
        glibc=$(dpkg-query --show --showformat '${source:Version}' "libc6:$architecture")
        emulator=()
        return
    fi

    case $architecture in
        arm64) machine=aarch64 ;;
        amd64) machine=x86_64 ;;
        *) echo "unknown architecture $architecture; use amd64 or arm64" >&2; exit 2 ;;
    esac
    target=$machine-unknown-linux-gnu
    # The programs write their own manual pages, completion scripts and sample files.
    emulator=("qemu-$machine")
    local linker=$machine-linux-gnu-gcc libc=libc6-dev-$architecture-cross

    if ! command -v "$linker" >/dev/null || ! command -v "${emulator[0]}" >/dev/null \
        || [ ! -f "/usr/$machine-linux-gnu/lib/libc.a" ]; then
        echo "the tools for $architecture are missing: sudo apt-get install gcc-${machine/_/-}-linux-gnu $libc qemu-user" >&2
        exit 1
    fi
    if [ -z "$prebuilt" ] && [ ! -d "$(rustc --print target-libdir --target "$target")" ]; then
        echo "Rust's standard library for $architecture is missing: rustup target add $target" >&2
        exit 1
    fi

    export "CARGO_TARGET_${machine^^}_UNKNOWN_LINUX_GNU_LINKER=$linker"
    # The cross library has a version of its own, and names the glibc that it was built from.
    glibc=$(dpkg-query --show --showformat '${Built-Using}' "$libc" | sed -E 's/.*\bglibc \(= ([^)]+)\).*/\1/')
}
