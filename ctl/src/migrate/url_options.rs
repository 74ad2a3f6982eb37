//! The options that drivers accept in a connection URL. Names are compared without case, `-` and `_`.

use super::tls_options::{CLEARTEXT_OPTION, VERIFY_OPTION};

/// The name of each honoured option in an option file, and its other names.
const HONOURED: [(&str, &str); 12] = [
    ("ssl-mode", "tls"),
    ("ssl-ca", "serversslcert sslrootcert"),
    ("ssl-cert", ""),
    ("ssl-key", ""),
    ("ssl", "usessl"),
    (REQUIRE_OPTION, ""),
    (VERIFY_OPTION, "verifyservercertificate sslverifycert sslverifyidentity"),
    ("tls-version", "tlsversions enabledtlsprotocols"),
    (CLEARTEXT_OPTION, "enablecleartextplugin allowcleartextpasswords"),
    ("socket", "unixsocket socketpath localsocket"),
    ("user", "username"),
    ("password", "passwd"),
];
/// Connector/J's option, which counts only if it is true.
pub(super) const REQUIRE_OPTION: &str = "require-ssl";

/// The options that configure only the application's driver or session. Any other option may concern security.
const IGNORED: &str = "allowmultiqueries allownativepasswords allowpublickeyretrieval autocommit autoreconnect \
    binaryprefix cacheprepstmts characterencoding charactersetresults charset collation compress connectioncollation \
    connectionlimit connectiontimezone connecttimeout createdatabaseifnotexist datestrings encoding failoverreadonly \
    initcommand interpolateparams loc maxallowedpacket maxreconnects multiplestatements multistatements \
    nullcatalogmeanscurrent parsetime pool pooltimeout prepstmtcachesize prepstmtcachesqllimit readtimeout reconnect \
    rewritebatchedstatements servertimezone serverversion sessionvariables sockettimeout sqlmode supportbignumbers \
    tcpkeepalive timeout timezone tinyint1isbit usecompression usecursorfetch usejdbccomplianttimezoneshift \
    uselegacydatetimecode useserverprepstmts useunicode writetimeout zerodatetimebehavior";

/// Returns the name of an option in an option file, or `None` if the option has no meaning for a migration. For an
/// unknown option, the error is a suggestion of a similar name, which may be empty.
pub(super) fn canonical_name(key: &str) -> Result<Option<&'static str>, String> {
    let fold = |name: &str| name.to_ascii_lowercase().replace(['-', '_'], "");
    let folded = fold(key);
    let is_in = |names: &str| names.split_whitespace().any(|name| name == folded);
    match HONOURED.iter().find(|(name, others)| fold(name) == folded || is_in(others)) {
        Some((name, _)) => Ok(Some(name)),
        None if is_in(IGNORED) => Ok(None),
        None => Err(dm_proto::config::did_you_mean(key, HONOURED.map(|(name, _)| name))),
    }
}
