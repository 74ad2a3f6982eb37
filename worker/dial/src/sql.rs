//! Opens SQL connections, either directly or through the proxy in this process.

use std::io;

use futures::future::BoxFuture;
use mysql_async::{Conn, DriverError, Error, IoError, Opts, OptsBuilder};

use crate::{
    CLEARTEXT_PLUGIN, DialError, Tls,
    error_number::{ER_ACCESS_DENIED_ERROR, ER_UNKNOWN_ERROR},
    lockout::Route,
    proxy::connect_through_proxy,
    sha256,
};

/// The largest `max_allowed_packet` of any server. Each server still enforces its own limit.
const MAX_ALLOWED_PACKET: usize = 1 << 30;

/// Opens a SQL connection, over TLS if `tls` is given. The caller must apply a timeout; dropping the future
/// closes the connection.
///
/// If `opts` have any `compression`, a TCP connection uses the best algorithm that the server offers.
///
/// # Errors
/// Returns the driver's error. A [`DialError`] that needs action by the operator is wrapped in
/// `Error::Other`.
pub async fn connect(opts: impl Into<Opts>, tls: Option<&Tls>) -> Result<Conn, Error> {
    connect_by(Route::Either, opts.into(), tls).await
}

/// Works like [`connect`]. The `route` avoids a second attempt, which the server would count as another failed login.
pub(crate) async fn connect_by(route: Route, opts: Opts, tls: Option<&Tls>) -> Result<Conn, Error> {
    match log_in(route, opts, tls).await {
        Err(Error::Driver(DriverError::CleartextPluginDisabled)) => {
            Err(DialError::PluginDeclined(CLEARTEXT_PLUGIN.to_owned()).into())
        }
        Err(Error::Driver(DriverError::UnknownAuthPlugin { name })) => {
            Err(DialError::PluginDeclined(name).into())
        }
        // TiProxy answers a login with this code while it has no TiDB server. Callers wait for it as for a closed port.
        Err(Error::Server(refusal)) if refusal.code == ER_UNKNOWN_ERROR => {
            Err(io::Error::new(io::ErrorKind::ConnectionRefused, refusal).into())
        }
        connected => connected,
    }
}

/// Returns `host` if it is the path of a Unix socket.
pub fn socket_path(host: &str) -> Option<&str> {
    host.starts_with('/').then_some(host)
}

/// Connects and authenticates. Uses the in-process proxy for TLS, for compression, and for the authentication
/// plugins that the driver mishandles.
fn log_in(route: Route, opts: Opts, tls: Option<&Tls>) -> BoxFuture<'_, Result<Conn, Error>> {
    Box::pin(async move {
        // Without these options the driver queries the server for them, which costs a round trip. Only the
        // driver's pools use `wait_timeout`.
        let builder = OptsBuilder::from_opts(opts.clone())
            .max_allowed_packet(Some(MAX_ALLOWED_PACKET))
            .wait_timeout(Some(0));
        let is_secure = tls.is_some() || socket_path(opts.ip_or_hostname()).is_some();
        let opts = Opts::from(builder.enable_cleartext_plugin(is_secure && opts.enable_cleartext_plugin()));

        if tls.is_some() {
            return connect_through_proxy(opts, tls).await;
        }
        if let Some(path) = socket_path(opts.ip_or_hostname()) {
            return Conn::new(OptsBuilder::from_opts(opts.clone()).socket(Some(path)).compression(None))
                .await;
        }
        if opts.compression().is_some() {
            return connect_through_proxy(opts, None).await;
        }

        if route == Route::Proxy {
            match connect_through_proxy(opts.clone(), None).await {
                // The account has another plugin by now, which the driver can use by itself.
                Err(Error::Io(IoError::Io(error))) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                connected => return connected,
            }
        }

        match Conn::new(opts.clone()).await {
            Err(Error::Driver(DriverError::UnknownAuthPlugin { name })) if name == sha256::PLUGIN => {
                connect_through_proxy(opts, None).await
            }
            // The driver may have truncated the nonce (see `signature`). If the retry fails too, return the
            // original error.
            Err(Error::Server(refusal))
                if refusal.code == ER_ACCESS_DENIED_ERROR && route == Route::Either =>
            {
                connect_through_proxy(opts, None).await.map_err(|_| Error::Server(refusal))
            }
            connected => connected,
        }
    })
}
