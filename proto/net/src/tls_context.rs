//! Builds the rustls configurations from the certificate files.
use std::{collections::BTreeSet, io, path::Path, sync::Arc, time::Duration};

use dm_proto::{
    config::TlsConfig,
    error::{Code, Error},
};
use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    client::{Resumption, danger::ServerCertVerifier},
    crypto::{CryptoProvider, ring},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    server::{NoServerSessionStorage, WebPkiClientVerifier, danger::ClientCertVerifier},
};

use crate::{
    certificate::{Subject, first_expiry, parse_certificates, without_byte_order_marks},
    tls_error::describe_tls_error,
    verifier::NodeVerifier,
};

/// The contents of `ssl-ca`, `ssl-cert` and `ssl-key`.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct PemFiles {
    ca: Vec<u8>,
    cert: Vec<u8>,
    key: Vec<u8>,
}

impl PemFiles {
    /// Reads the CA, certificate and key files.
    pub(crate) fn read(config: &TlsConfig) -> Result<Self, Error> {
        let read = |key: &str, path: &Path| {
            std::fs::read(path)
                .map_err(|error: io::Error| tls_file_error(key, path, "cannot be read").with_cause(error))
        };
        Ok(Self {
            ca: read("ssl-ca", &config.ca)?,
            cert: read("ssl-cert", &config.cert)?,
            key: read("ssl-key", &config.key)?,
        })
    }
}

/// Returns an error that names the configuration key and the file.
fn tls_file_error(key: &str, path: &Path, problem: &str) -> Error {
    Code::TlsInvalid.error(format!("`{key}` {}: {problem}", path.display()))
}

/// The rustls configurations for incoming and outgoing connections.
pub(crate) struct TlsContext {
    pub server: Arc<ServerConfig>,
    pub client: Arc<ClientConfig>,
    /// When the first certificate of the chain expires, as time since the Unix epoch.
    pub expires: Duration,
    /// The subject of that certificate, if it belongs to a CA.
    pub expiring_issuer: Option<String>,
    /// The key of this process's certificate.
    pub own_key: String,
    /// The keys of the CAs in `ssl-ca`.
    pub authority_keys: BTreeSet<String>,
    pub client_verifier: Arc<dyn ClientCertVerifier>,
}

impl TlsContext {
    /// Builds the configurations after verifying the certificate as a peer would. With `is_server`, the
    /// certificate must also be valid for a server.
    pub(crate) fn new(config: &TlsConfig, files: &PemFiles, is_server: bool) -> Result<Self, Error> {
        let cert_error = |problem: &str| tls_file_error("ssl-cert", &config.cert, problem);
        let provider = crypto_provider();

        let mut roots = RootCertStore::empty();
        let authorities = parse_certificates(&files.ca, || {
            tls_file_error("ssl-ca", &config.ca, "has no certificate (PEM)")
        })?;
        for ca in &authorities {
            roots.add(ca.clone()).map_err(|e| {
                tls_file_error("ssl-ca", &config.ca, "has an invalid CA certificate").with_cause(e)
            })?;
        }
        let roots = Arc::new(roots);
        let chain = parse_certificates(&files.cert, || cert_error("has no certificate (PEM)"))?;
        let key = PrivateKeyDer::from_pem_slice(&without_byte_order_marks(&files.key)).map_err(|e| {
            tls_file_error("ssl-key", &config.key, "has no private key (PEM, not encrypted)").with_cause(e)
        })?;

        let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
            // `Authentication` rejects a client without a certificate, and can explain why.
            .allow_unauthenticated()
            .build()
            .map_err(|e| tls_file_error("ssl-ca", &config.ca, "cannot be used").with_cause(e))?;
        let algorithms = provider.signature_verification_algorithms;
        let servers = Arc::new(NodeVerifier { roots, algorithms, nodes: config.nodes.clone() });

        // An unusable certificate must fail here, and not at every peer.
        let [own, intermediates @ ..] = chain.as_slice() else {
            return Err(cert_error("has no certificate (PEM)"));
        };
        let now = UnixTime::now();
        let mut verified = clients.verify_client_cert(own, intermediates, now).map(drop);
        if is_server {
            let unused_name = ServerName::IpAddress(std::net::Ipv4Addr::LOCALHOST.into());
            verified = verified.and_then(|()| {
                servers.verify_server_cert(own, intermediates, &unused_name, &[], now).map(drop)
            });
        }
        verified.map_err(|error| cert_error(&format!("cannot be used: {}", describe_tls_error(&error))))?;

        let unpaired = |e: rustls::Error| {
            tls_file_error(
                "ssl-key",
                &config.key,
                &format!("is not the key of the certificate in {}", config.cert.display()),
            )
            .with_cause(e)
        };
        let expiry = first_expiry(&chain, &authorities);
        let own_key = Subject::of(own).key;
        let server =
            server_config(&provider, clients.clone(), chain.clone(), key.clone_key()).map_err(unpaired)?;
        let client = client_config(&provider, servers, chain, key).map_err(unpaired)?;
        Ok(Self {
            server: Arc::new(server),
            client: Arc::new(client),
            expires: expiry.time,
            expiring_issuer: expiry.issuer,
            own_key,
            authority_keys: authorities.iter().map(|ca| Subject::of(ca).key).collect(),
            client_verifier: clients,
        })
    }
}

/// Verifies a certificate in PEM format as a peer would that has `trusted` as its `ssl-ca`. Returns the reason for a
/// rejection.
pub fn verify_certificate(certificate: &str, trusted: &str) -> Result<(), String> {
    let mut roots = RootCertStore::empty();
    let trusted = without_byte_order_marks(trusted.as_bytes());
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(&trusted).flatten());
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), crypto_provider())
        .build()
        .map_err(|_| "`ssl-ca` has no valid certificate")?;

    let certificate = without_byte_order_marks(certificate.as_bytes());
    let chain: Vec<_> = CertificateDer::pem_slice_iter(&certificate).flatten().collect();
    let (own, intermediates) = chain.split_first().ok_or("it has no certificate (PEM)")?;
    let verified = verifier.verify_client_cert(own, intermediates, UnixTime::now());
    verified.map(drop).map_err(|error| describe_tls_error(&error))
}

#[allow(deprecated, reason = "the connections to databases use ring too")]
fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

fn server_config(
    provider: &Arc<CryptoProvider>,
    clients: Arc<dyn ClientCertVerifier>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<ServerConfig, rustls::Error> {
    let builder =
        ServerConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions()?;
    let mut config = builder.with_client_cert_verifier(clients).with_single_cert(chain, key)?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    // Disable session resumption, which would skip the check of the client's certificate.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

fn client_config(
    provider: &Arc<CryptoProvider>,
    servers: Arc<NodeVerifier>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<ClientConfig, rustls::Error> {
    let builder =
        ClientConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions()?;
    let mut config =
        builder.dangerous().with_custom_certificate_verifier(servers).with_client_auth_cert(chain, key)?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    config.resumption = Resumption::disabled();
    Ok(config)
}
