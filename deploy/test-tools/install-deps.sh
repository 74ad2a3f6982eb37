#!/bin/sh
# Installs what building, testing and the demo need from the system's packages, when it is missing.
# Starts no service. Safe to run again. Uses sudo when not root.
#   (no option)   what tests/run.sh needs
#   --demo        only what the demo needs
#   --lint        only what the lints need
#   --full        also what the tests of tests/run.sh --full need
#   --extended    also what tests/run.sh --extended needs
set -eu

# Each entry is COMMAND:PACKAGE. The package is installed if the command is missing.
for_demo='mariadbd:mariadb-server mariadb:mariadb-client setpriv:util-linux cc:gcc flock:util-linux'
for_tests='mydumper:mydumper openssl:openssl ps:procps chromium:chromium chromedriver:chromium-driver
certutil:libnss3-tools tmux:tmux jq:jq xz:xz-utils faketime:faketime mkfs.ext4:e2fsprogs ip:iproute2 strace:strace curl:curl'
for_lints='cc:gcc flock:util-linux shellcheck:shellcheck'
for_full='pt-online-schema-change:percona-toolkit mariadb-backup:mariadb-backup debootstrap:debootstrap'
for_extended='buildah:buildah systemd-nspawn:systemd-container socat:socat iptables:iptables readelf:binutils
prometheus:prometheus conntrack:conntrack'
case ${1:-} in
    --demo) needed=$for_demo ;;
    --lint) needed=$for_lints ;;
    '') needed="$for_demo $for_tests" ;;
    --full) needed="$for_demo $for_tests $for_full" ;;
    --extended) needed="$for_demo $for_tests $for_full $for_extended" ;;
    *) echo "unknown option $1; use --demo, --lint, --full or --extended" >&2; exit 2 ;;
esac

# Node.js runs the linter of the web page. Debian's version is too old.
if [ "${1:-}" = --lint ]; then
    node_version=$(cat "$(dirname "$0")/../../.node-version")
    if ! node --eval "process.exit(parseInt(process.versions.node) >= $node_version ? 0 : 1)"; then
        echo "the lints need Node.js $node_version or later, with npx" >&2
        exit 1
    fi
fi

PATH="$PATH:/usr/local/sbin:/usr/sbin:/sbin"
missing=''
for pair in $needed; do
    command -v "${pair%%:*}" >/dev/null 2>&1 || missing="$missing ${pair#*:}"
done
[ "${1:-}" = --demo ] || python3 -c 'import ensurepip, venv' 2>/dev/null || missing="$missing python3-venv"
# Screenshots of the web page need a Chinese font.
[ "${1:-}" = --demo ] || [ -d /usr/share/fonts/truetype/wqy ] || missing="$missing fonts-wqy-microhei"
# A test gives MariaDB a PAM configuration of its own.
case ${1:-} in
    --full | --extended) ls /usr/lib/*/libpam_wrapper.so >/dev/null 2>&1 || missing="$missing libpam-wrapper" ;;
esac
[ -n "$missing" ] || exit 0

if [ "$(id -u)" -eq 0 ]; then
    as_root=''
elif command -v sudo >/dev/null 2>&1; then
    as_root='sudo'
else
    echo "missing packages:$missing; install them as root" >&2
    exit 1
fi

# Exit code 101 from policy-rc.d keeps Debian from starting newly installed services. The file exists only during the
# installation, and never replaces an existing one.
policy=/usr/sbin/policy-rc.d
placed=''
remove_policy() {
    [ -z "$placed" ] || $as_root rm -f "$policy"
}
trap remove_policy EXIT
trap 'exit 1' HUP INT TERM
if [ ! -e "$policy" ]; then
    placed=1
    printf '#!/bin/sh\nexit 101\n' | $as_root tee "$policy" >/dev/null
    $as_root chmod 755 "$policy"
fi

echo "installing:$missing"
$as_root apt-get update -q
# shellcheck disable=SC2086 # the list must be split into words
$as_root env DEBIAN_FRONTEND=noninteractive apt-get install -q -y --no-install-recommends $missing
