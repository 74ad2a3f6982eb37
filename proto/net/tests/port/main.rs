//! Tests of authentication on a listening port.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod join_token;
mod revocations;
mod timeouts;

use std::{
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{Extension, Router, middleware::from_fn_with_state, routing::get};
use dm_net::{Authentication, Caller, Listener, Security, format_error_chain};
use dm_proto::{
    config::{Role, Roles, TlsConfig, TlsKeys},
    error::Code,
};
use dm_tests::{Authority, replace_file, wait_until};
use rustls::{ClientConfig, ConfigBuilder, client::WantsClientCert, pki_types::pem::PemObject};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::timeout,
};
use tokio_rustls::client::TlsStream;
use tonic::{
    codegen::Service,
    transport::{Channel, Endpoint},
};

const TEST_TIMEOUT: Duration = Duration::from_secs(30);

fn config(dir: &Path, name: &str, nodes: &[&str]) -> TlsConfig {
    let file = |file: String| Some(dir.join(file).display().to_string());
    let nodes: Vec<String> = nodes.iter().map(|n| (*n).to_owned()).collect();
    let roles = Roles { viewer: vec!["eve".into()], ..Roles::default() };
    let roles = (!nodes.is_empty()).then_some(roles);
    let (ca, cert, key) = (file("ca.pem".into()), file(format!("{name}.pem")), file(format!("{name}.key")));
    TlsConfig::from_keys(TlsKeys { ca, cert, key, nodes: Some(nodes), roles }).unwrap().unwrap()
}

fn node(dir: &Path, name: &str) -> Security {
    Security::for_node(Some(&config(dir, name, &["dm"]))).unwrap()
}

/// Creates a directory with the CA's certificate and a node certificate with the common name `dm`.
fn certificate_dir(ca: &Authority) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    replace_file(&dir.path().join("ca.pem"), &ca.pem).unwrap();
    ca.write_node_certificate(dir.path(), "node", "dm").unwrap();
    dir
}

/// Starts a server and returns its address. `/` responds with the caller's name and role; `/secret` does so
/// only for nodes.
async fn serve(security: Security) -> String {
    let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = tcp.local_addr().unwrap().to_string();
    let who = |Extension(caller): Extension<Caller>| async move {
        format!("{} {}", caller.name, caller.role.as_str())
    };
    let required_role = |path: &str| if path == "/secret" { Role::Node } else { Role::Viewer };
    let authentication = Authentication { security: security.clone(), names: Arc::default(), required_role };
    let app = Router::new()
        .route("/", get(who))
        .route("/secret", get(who))
        .layer(from_fn_with_state(authentication, Authentication::check));
    tokio::spawn(dm_net::serve(Listener::new(tcp, security), app, Default::default()));
    address
}

/// Requests `path` on a new connection, and returns the response body or the error text.
async fn fetch(security: &Security, address: &str, path: &str) -> Result<String, String> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap().connect_timeout(TEST_TIMEOUT);
    fetch_on(security.connect(endpoint).await.map_err(|e| format_error_chain(&e))?, path).await
}

async fn fetch_on(channel: Channel, path: &str) -> Result<String, String> {
    fetch_with(channel, path, &[]).await
}

async fn fetch_with(
    mut channel: Channel,
    path: &str,
    headers: &[(&'static str, String)],
) -> Result<String, String> {
    std::future::poll_fn(|cx| channel.poll_ready(cx)).await.map_err(|e| format_error_chain(&e))?;
    let mut request = http::Request::get(path).body(tonic::body::Body::empty()).unwrap();
    for (name, value) in headers {
        request.headers_mut().insert(*name, value.parse().unwrap());
    }
    let answer = channel.call(request).await.map_err(|e| format_error_chain(&e))?;
    let bytes = axum::body::to_bytes(axum::body::Body::new(answer.into_body()), 1 << 20).await.unwrap();
    Ok(String::from_utf8(bytes.to_vec()).unwrap())
}

#[tokio::test]
async fn callers_are_identified_or_rejected_with_a_reason() {
    let ca = Authority::new("ours").unwrap();
    let dir = certificate_dir(&ca);
    let security = node(dir.path(), "node");
    let address = serve(security.clone()).await;
    assert_eq!(fetch(&security, &address, "/secret").await.unwrap(), "dm@127.0.0.1 node");

    for name in ["eve", "mallory"] {
        ca.write_client_certificate(dir.path(), name).unwrap();
    }
    let person = |name: &str| Security::for_client(Some(&config(dir.path(), name, &[]))).unwrap();
    assert_eq!(fetch(&person("eve"), &address, "/").await.unwrap(), "eve viewer");
    let rejected = fetch(&person("eve"), &address, "/secret").await.unwrap();
    assert!(rejected.contains("`eve` has the role viewer, but /secret requires node"), "{rejected}");
    let rejected = fetch(&person("mallory"), &address, "/").await.unwrap();
    assert!(
        rejected.contains("code=51055") && rejected.contains("`mallory` is not in `cert-allowed-cn`"),
        "{rejected}"
    );

    // This client has a certificate from another CA, and trusts both CAs.
    let other = Authority::new("theirs").unwrap();
    let theirs = certificate_dir(&other);
    replace_file(&theirs.path().join("ca.pem"), &format!("{}{}", ca.pem, other.pem)).unwrap();
    let rejected = fetch(&node(theirs.path(), "node"), &address, "/").await.unwrap_err();
    assert!(
        rejected.contains("does not know the CA that signed the certificate in `ssl-cert`"),
        "{rejected}"
    );
    // This client does not trust the server's CA.
    replace_file(&theirs.path().join("ca.pem"), &other.pem).unwrap();
    let rejected = fetch(&node(theirs.path(), "node"), &address, "/").await.unwrap_err();
    assert!(rejected.contains("its certificate is not signed by a CA in `ssl-ca`"), "{rejected}");
    // The server's common name must be that of a node.
    ca.write_node_certificate(dir.path(), "odd", "odd").unwrap();
    let odd = Security::for_node(Some(&config(dir.path(), "odd", &["odd"]))).unwrap();
    let rejected = fetch(&security, &serve(odd).await, "/").await.unwrap_err();
    assert!(rejected.contains("its common name `odd` is not in `cert-allowed-cn`"), "{rejected}");
}

#[tokio::test]
async fn files_with_byte_order_marks_are_accepted() {
    let ca = Authority::new("ours").unwrap();
    let dir = certificate_dir(&ca);
    // The CA that matters is the second of two concatenated files.
    let other = Authority::new("theirs").unwrap();
    replace_file(&dir.path().join("ca.pem"), &format!("{}\u{feff}{}", other.pem, ca.pem)).unwrap();
    for file in ["ca.pem", "node.pem", "node.key"] {
        let path = dir.path().join(file);
        let text = std::fs::read_to_string(&path).unwrap();
        replace_file(&path, &format!("\u{feff}{}", text.replace('\n', "\r\n"))).unwrap();
    }

    let security = node(dir.path(), "node");
    let address = serve(security.clone()).await;
    assert_eq!(fetch(&security, &address, "/secret").await.unwrap(), "dm@127.0.0.1 node");
}

#[tokio::test]
async fn tls_mismatch_is_explained() {
    let ca = Authority::new("ours").unwrap();
    let dir = certificate_dir(&ca);
    let security = node(dir.path(), "node");
    let (encrypted, plain) = (serve(security.clone()).await, serve(Security::default()).await);
    // gRPC or HTTP/2, and HTTP/1.
    let response = fetch(&Security::default(), &encrypted, "/").await.unwrap();
    assert!(response.contains("this port requires TLS"), "{response}");
    let mut stream = TcpStream::connect(&encrypted).await.unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    assert!(
        response.starts_with("HTTP/1.1 403") && response.contains("this port requires TLS"),
        "{response}"
    );
    let response = fetch(&security, &plain, "/").await.unwrap_err();
    assert!(response.contains("does not use TLS"), "{response}");
}

/// Connects with `TCP_NODELAY`, because Nagle's delay uses the real clock, which tests with a paused clock
/// outrun.
async fn dial(address: &str) -> TcpStream {
    let stream = TcpStream::connect(address).await.unwrap();
    stream.set_nodelay(true).unwrap();
    stream
}

async fn without_certificate(ca: &Authority, address: &str) -> TlsStream<TcpStream> {
    connect_tls(client_builder(ca).with_no_client_auth(), address).await
}

/// Connects with the node certificate in `dir`.
async fn with_certificate(ca: &Authority, dir: &Path, address: &str) -> TlsStream<TcpStream> {
    let chain = vec![PemObject::from_pem_file(dir.join("node.pem")).unwrap()];
    let key = PemObject::from_pem_file(dir.join("node.key")).unwrap();
    connect_tls(client_builder(ca).with_client_auth_cert(chain, key).unwrap(), address).await
}

fn client_builder(ca: &Authority) -> ConfigBuilder<ClientConfig, WantsClientCert> {
    let mut roots = rustls::RootCertStore::empty();
    let pem = PemObject::from_pem_slice(ca.pem.as_bytes()).unwrap();
    roots.add(pem).unwrap();
    #[allow(deprecated)]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    builder.with_root_certificates(roots)
}

async fn connect_tls(client: ClientConfig, address: &str) -> TlsStream<TcpStream> {
    let stream = dial(address).await;
    let name = rustls::pki_types::ServerName::try_from("localhost").unwrap();
    tokio_rustls::TlsConnector::from(Arc::new(client)).connect(name, stream).await.unwrap()
}

/// The client behaves like `curl` without `--cert`.
#[tokio::test]
async fn tls_without_a_certificate_is_not_enough() {
    let ca = Authority::new("ours").unwrap();
    let dir = certificate_dir(&ca);
    let address = serve(node(dir.path(), "node")).await;
    let mut stream = without_certificate(&ca, &address).await;
    stream.write_all(b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").await.unwrap();
    let mut response = Vec::new();
    let _ = stream.read_to_end(&mut response).await;
    let response = String::from_utf8(response).unwrap();
    assert!(response.contains("presented no client certificate"), "{response}");
}

#[tokio::test]
async fn silent_connections_do_not_block_other_clients() {
    let ca = Authority::new("ours").unwrap();
    let dir = certificate_dir(&ca);
    let security = node(dir.path(), "node");
    let address = serve(security.clone()).await;
    // The response must arrive before any handshake can have timed out.
    let (silent, handshake) = (300, Duration::from_secs(5));
    wait_until(TEST_TIMEOUT, "an answer before any of them has ended", async || {
        let begin = Instant::now();
        let mut open = Vec::new();
        for _ in 0..silent {
            open.push(TcpStream::connect(&address).await?);
        }
        assert_eq!(fetch(&security, &address, "/").await.unwrap(), "dm@127.0.0.1 node");
        Ok(begin.elapsed() < handshake)
    })
    .await
    .unwrap();
}

/// Otherwise anyone could exhaust the process's file descriptors.
#[tokio::test]
async fn silent_unauthenticated_connections_are_closed() {
    let ca = Authority::new("ours").unwrap();
    let dir = certificate_dir(&ca);
    let address = serve(node(dir.path(), "node")).await;
    let mut plain = TcpStream::connect(&address).await.unwrap();
    plain.write_all(b"G").await.unwrap();
    let mut encrypted = without_certificate(&ca, &address).await;
    let (mut one, mut other) = (Vec::new(), Vec::new());
    let ended = async { tokio::join!(plain.read_to_end(&mut one), encrypted.read_to_end(&mut other)) };
    // A normal close and a reset are both acceptable.
    let _ = timeout(TEST_TIMEOUT, ended).await.expect("both are closed");
}

#[tokio::test]
async fn changed_certificates_apply_to_new_connections() {
    let (old, new) = (Authority::new("old").unwrap(), Authority::new("new").unwrap());
    let dir = certificate_dir(&old);
    let file = |name: &str| dir.path().join(name);
    let security = node(dir.path(), "node");
    let address = serve(security.clone()).await;
    let following = security.clone();
    let following = tokio::spawn(async move { following.watch_certificates().await });
    let before = certificate_dir(&old);
    let before = node(before.path(), "node");
    assert!(fetch(&before, &address, "/").await.is_ok());

    // An invalid file leaves the previous certificate in use.
    let stale = || security.certificate_status().unwrap().stale;
    let good = std::fs::read_to_string(file("node.pem")).unwrap();
    replace_file(&file("node.pem"), "no certificate").unwrap();
    wait_until(TEST_TIMEOUT, "the bad file to be noticed", async || Ok(stale())).await.unwrap();
    assert!(fetch(&before, &address, "/").await.is_ok());
    replace_file(&file("node.pem"), &good).unwrap();
    wait_until(TEST_TIMEOUT, "the good file to be noticed", async || Ok(!stale())).await.unwrap();

    // Rotate the CA: trust both CAs first, then replace the node certificate.
    let after = certificate_dir(&new);
    replace_file(&after.path().join("ca.pem"), &format!("{}{}", old.pem, new.pem)).unwrap();
    let after = node(after.path(), "node");
    assert!(fetch(&after, &address, "/").await.is_err());
    replace_file(&file("ca.pem"), &format!("{}{}", old.pem, new.pem)).unwrap();
    wait_until(TEST_TIMEOUT, "both CAs to be trusted", async || {
        Ok(fetch(&after, &address, "/").await.is_ok())
    })
    .await
    .unwrap();
    assert!(fetch(&before, &address, "/").await.is_ok());
    new.write_node_certificate(dir.path(), "node", "dm").unwrap();
    // This client trusts only the old CA.
    let gone = async || Ok(fetch(&before, &address, "/").await.is_err());
    wait_until(TEST_TIMEOUT, "the new certificate to be shown", gone).await.unwrap();
    assert!(fetch(&after, &address, "/").await.is_ok());
    following.abort();
}

#[test]
fn invalid_files_are_rejected_with_key_and_path() {
    let ca = Authority::new("ours").unwrap();
    let dir = certificate_dir(&ca);
    let path = dir.path();
    ca.write_expired_certificate(path, "late", "dm").unwrap();
    ca.write_client_certificate(path, "eve").unwrap();
    Authority::new("theirs").unwrap().write_node_certificate(path, "foreign", "dm").unwrap();
    ca.write_node_certificate(path, "mixed", "dm").unwrap();
    std::fs::copy(path.join("node.key"), path.join("mixed.key")).unwrap();
    std::fs::write(path.join("empty.pem"), "").unwrap();
    std::fs::write(path.join("empty.key"), "").unwrap();
    for (name, expected) in [
        ("absent", "`ssl-cert` FILE.pem: cannot be read"),
        ("empty", "`ssl-cert` FILE.pem: has no certificate"),
        ("late", "`ssl-cert` FILE.pem: cannot be used: its certificate has expired"),
        ("foreign", "`ssl-cert` FILE.pem: cannot be used: its certificate is not signed by a CA"),
        ("eve", "`ssl-cert` FILE.pem: cannot be used: its certificate is not valid for this purpose"),
        ("mixed", "`ssl-key` FILE.key: is not the key of the certificate in"),
    ] {
        let expected = expected.replace("FILE", &path.join(name).display().to_string());
        let error = Security::for_node(Some(&config(path, name, &["dm"]))).unwrap_err();
        assert!(error.is(Code::TlsInvalid) && error.message.contains(&expected), "{error}");
    }
}
