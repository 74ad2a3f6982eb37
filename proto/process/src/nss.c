/* A static glibc still loads the modules that the machine's nsswitch.conf names (resolve, mdns, systemd, sss). Those are
 * built for the machine's glibc, and can crash ours. Files and DNS are built in, so lookups use only those. */
#include <nss.h>

#if !__GLIBC_PREREQ(2, 34)
#error "files and dns are built into glibc from 2.34 on: build on Debian 12 or later"
#endif

__attribute__((constructor)) static void use_built_in_lookups(void) {
    __nss_configure_lookup("hosts", "files dns");
    /* Without HOME, Rust's standard library looks up the user's home directory. */
    __nss_configure_lookup("passwd", "files");
}
