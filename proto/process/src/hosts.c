/* A static glibc still loads the modules that the machine's nsswitch.conf names (resolve, myhostname, mdns). Those are
 * built for the machine's glibc, and can crash ours. /etc/hosts and DNS are built in: names are looked up there alone. */
#include <nss.h>

#if !__GLIBC_PREREQ(2, 34)
#error "files and dns are built into glibc from 2.34 on: build on Debian 12 or later"
#endif

__attribute__((constructor)) static void use_files_and_dns(void) {
    __nss_configure_lookup("hosts", "files dns");
}
