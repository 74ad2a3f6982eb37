#!/bin/bash
# Unpacks the tarball of a release for another processor, and prints a directory of scripts that start its programs under
# qemu-user. The kernel needs no binfmt_misc for them.
#   DM_BIN_DIR=$(deploy/test-tools/emulate.sh dist/raft-dm-*-aarch64.tar.gz) deploy/demo.sh
set -euo pipefail

tarball=${1:?usage: emulate.sh TARBALL}
machine=$(basename "$tarball" .tar.gz)
machine=${machine##*-}
if ! emulator=$(command -v "qemu-$machine"); then
    echo "qemu-$machine is missing: sudo apt-get install qemu-user" >&2
    exit 1
fi

directory=$(realpath -m "${RAFT_DM_CACHE:-$HOME/.cache/raft-dm}/emulated-$machine")
rm -rf "$directory"
mkdir -p "$directory/release"
tar --extract --file "$tarball" --strip-components 1 --directory "$directory/release"

# Without these variables, a master or a worker executes itself again to set them, and that would bypass the emulator.
declare -A settings=(
    [dm-master]='MALLOC_ARENA_MAX=1 MALLOC_MMAP_THRESHOLD_=262144'
    [dm-worker]='MYSQL_ASYNC_BUFFER_SIZE_CAP=0'
    [dmctl]=''
)
for program in dm-master dm-worker dmctl; do
    # `dmctl migrate` prefers the master and the worker in its own directory to those on PATH.
    mkdir "$directory/release/$program"
    mv "$directory/release/bin/$program" "$directory/release/$program"
    printf '#!/bin/bash\n%s exec %q %q "$@"\n' "${settings[$program]}" "$emulator" "$directory/release/$program/$program" \
        >"$directory/$program"
    chmod +x "$directory/$program"
done
echo "$directory"
