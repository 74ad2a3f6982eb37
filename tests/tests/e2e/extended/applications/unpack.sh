#!/bin/sh
# Unpacks Debian's Kea and HAProxy, with the libraries that this machine lacks, into a directory. Installing the
# packages would enable a DHCP server. The other applications provide only SQL scripts, and need no libraries.
set -eu

root=${1:?usage: unpack.sh DIRECTORY}
mkdir -p "$root"
cd "$root"
exec 9>lock
flock 9
[ ! -e complete ] || [ ! -d usr/share/tango-db ] || exit 0
rm -f complete

set -- kea-dhcp4-server kea-common kea-admin haproxy
plan=$(apt-get --simulate install --no-install-recommends "$@")
echo "$plan" | awk '/^Inst/ { print $2 }' | xargs apt-get download -qq "$@" roundcube-core zoneminder \
    bacula-director-mysql cacti ejabberd gammu-smsd icingadb icingaweb2-module-director mediawiki request-tracker5 \
    tt-rss zabbix-server-mysql freeradius-config kamailio-mysql-modules ocsinventory-reports pdns-backend-mysql tango-db
for package in ./*.deb; do
    dpkg --extract "$package" .
    rm "$package"
done
touch complete
