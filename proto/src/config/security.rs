//! The `security` block, which configures TLS for database connections.

use std::{fmt, sync::Arc};

use base64::{Engine, engine::general_purpose::STANDARD};
use rustls::{
    ClientConfig, RootCertStore,
    crypto::ring,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use schemars::JsonSchema;
use serde::Deserialize;

use super::{Secret, secret::REDACTED, server_verifier::DatabaseCertVerifier};
use crate::error::{Code, Error};

/// The TLS settings for one database: the trusted CAs and the client certificate.
#[derive(Clone)]
pub struct DatabaseTls {
    material: TlsMaterial,
    client: Arc<ClientConfig>,
}

impl DatabaseTls {
    /// Returns the rustls configuration for connecting to the database.
    pub fn client(&self) -> &Arc<ClientConfig> {
        &self.client
    }

    /// Returns the CA, certificate and private key in PEM format, each with DM's key name. The private key is
    /// a secret.
    pub fn pem(&self) -> [(&'static str, Option<&[u8]>); 3] {
        let TlsMaterial { ca, cert, key, .. } = &self.material;
        [
            ("ssl-ca-bytes", ca.as_deref()),
            ("ssl-cert-bytes", cert.as_deref()),
            ("ssl-key-bytes", key.as_deref()),
        ]
    }

    /// Returns whether a CA must have signed the server's certificate.
    pub fn verifies_server(&self) -> bool {
        self.material.ca.is_some()
    }

    /// Returns the value of `ssl-mode`, if the file sets it.
    pub fn mode(&self) -> Option<SslMode> {
        self.material.mode
    }

    /// Returns the common names that the server's certificate may have. Empty means any name.
    pub fn allowed_names(&self) -> &[String] {
        &self.material.names
    }
}

impl PartialEq for DatabaseTls {
    fn eq(&self, other: &Self) -> bool {
        self.material == other.material
    }
}

impl Eq for DatabaseTls {}

impl std::hash::Hash for DatabaseTls {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.material.hash(state);
    }
}

impl fmt::Debug for DatabaseTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(REDACTED)
    }
}

/// The PEM data and allowed names from which the client configuration is built.
#[derive(Clone, PartialEq, Eq, Hash)]
struct TlsMaterial {
    ca: Option<Vec<u8>>,
    cert: Option<Vec<u8>>,
    key: Option<Vec<u8>>,
    names: Vec<String>,
    mode: Option<SslMode>,
}

/// The values of MySQL's `--ssl-mode` that require TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SslMode {
    /// The connection is encrypted. The server's certificate is verified only if a CA is given.
    Required,
    /// The CA must have signed the server's certificate.
    VerifyCa,
    /// The certificate must also name the host.
    VerifyIdentity,
}

impl SslMode {
    /// Returns MySQL's name of the mode.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Required => "REQUIRED",
            Self::VerifyCa => "VERIFY_CA",
            Self::VerifyIdentity => "VERIFY_IDENTITY",
        }
    }

    /// Parses MySQL's name of a mode, in any letter case.
    pub fn parse(text: &str) -> Option<Self> {
        let modes = [Self::Required, Self::VerifyCa, Self::VerifyIdentity];
        modes.into_iter().find(|mode| mode.as_str().eq_ignore_ascii_case(text))
    }
}

/// TLS settings for a database. DM's dmctl fills in the byte lists.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct SecurityYaml {
    /// As in MySQL: `REQUIRED` encrypts the connections, `VERIFY_CA` also requires `ssl-ca`, and `VERIFY_IDENTITY`
    /// also requires that the server's certificate names `host`. Default: `REQUIRED` if any other key is set.
    pub(super) ssl_mode: Option<String>,
    /// File with the CA certificates that verify the server's certificate. dmctl reads the file and sends its
    /// contents. Default: the server is not verified.
    pub(super) ssl_ca: Option<Secret>,
    /// File with the client certificate. dmctl reads the file and sends its contents.
    pub(super) ssl_cert: Option<Secret>,
    /// File with the private key for `ssl-cert`. dmctl reads the file and sends its contents.
    pub(super) ssl_key: Option<Secret>,
    /// Content of `ssl-ca` as a list of bytes, as DM's dmctl writes it.
    pub(super) ssl_ca_bytes: Option<Vec<u8>>,
    /// Content of `ssl-cert` as a list of bytes, as DM's dmctl writes it.
    pub(super) ssl_cert_bytes: Option<Vec<u8>>,
    /// Content of `ssl-key` as a list of bytes, as DM's dmctl writes it.
    pub(super) ssl_key_bytes: Option<Vec<u8>>,
    /// Content of `ssl-ca` in base64.
    pub(super) ssl_ca_base64: Option<Secret>,
    /// Content of `ssl-cert` in base64.
    pub(super) ssl_cert_base64: Option<Secret>,
    /// Content of `ssl-key` in base64.
    pub(super) ssl_key_base64: Option<Secret>,
    /// Allowed common names for the server's certificate. Requires `ssl-ca`. Default: any name.
    pub(super) cert_allowed_cn: Option<Vec<String>>,
}

impl SecurityYaml {
    /// Builds the TLS client configuration. Returns `None` if all keys are empty, which is how DM's dmctl
    /// sends an unset block.
    pub(crate) fn validate(self, warnings: &mut Vec<String>) -> Result<Option<DatabaseTls>, Error> {
        let ca = PemInput::new("ssl-ca", self.ssl_ca, self.ssl_ca_bytes, self.ssl_ca_base64)?;
        let cert = PemInput::new("ssl-cert", self.ssl_cert, self.ssl_cert_bytes, self.ssl_cert_base64)?;
        let key = PemInput::new("ssl-key", self.ssl_key, self.ssl_key_bytes, self.ssl_key_base64)?;
        let names = self.cert_allowed_cn.unwrap_or_default().into_iter().map(|n| n.trim().to_owned());
        let names: Vec<String> = names.filter(|n| !n.is_empty()).collect();
        let mode = parse_mode(self.ssl_mode, ca.is_some())?;
        if ca.is_none() && cert.is_none() && key.is_none() && names.is_empty() && mode.is_none() {
            return Ok(None);
        }

        // The ring provider is deprecated because it lacks post-quantum algorithms, but the alternative has
        // far more build dependencies.
        #[allow(deprecated)]
        let provider = Arc::new(ring::default_provider());
        let roots = ca.as_ref().map(PemInput::roots).transpose()?;
        if roots.is_none() && !names.is_empty() {
            return Err(tls_config_error(
                "`cert-allowed-cn` needs `ssl-ca`: without it any certificate is accepted",
            )
            .with_workaround("Set `ssl-ca`, or remove `cert-allowed-cn`."));
        }

        if roots.is_none() && mode.is_none() {
            warnings.push(
                "`security` without `ssl-ca`: connections are encrypted, but the server's identity is not \
             verified"
                    .into(),
            );
        }

        let authorities = ca.as_ref().map(PemInput::certificates).transpose()?.unwrap_or_default();
        let verifier = DatabaseCertVerifier::new(roots, authorities, names.clone(), &provider)
            .verifying_host(mode == Some(SslMode::VerifyIdentity));
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|e| tls_config_error("cannot initialise TLS").with_cause(e))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));

        let client = match (&cert, &key) {
            (None, None) => builder.with_no_client_auth(),
            (Some(cert), Some(key)) => {
                let to_error = |e| {
                    tls_config_error(format!("{} and {} cannot be used together", cert.name, key.name))
                        .with_cause(e)
                };
                builder.with_client_auth_cert(cert.certificates()?, key.private_key()?).map_err(to_error)?
            }
            (Some(one), None) => return Err(tls_config_error(format!("{} needs `ssl-key`", one.name))),
            (None, Some(one)) => return Err(tls_config_error(format!("{} needs `ssl-cert`", one.name))),
        };

        let [ca, cert, key] = [ca, cert, key].map(|given| given.map(|g| g.pem));
        Ok(Some(DatabaseTls {
            material: TlsMaterial { ca, cert, key, names, mode },
            client: Arc::new(client),
        }))
    }
}

fn parse_mode(text: Option<String>, has_ca: bool) -> Result<Option<SslMode>, Error> {
    let Some(text) = text.filter(|text| !text.is_empty()) else { return Ok(None) };
    match SslMode::parse(&text) {
        Some(mode) if has_ca || mode == SslMode::Required => Ok(Some(mode)),
        Some(mode) => Err(tls_config_error(format!("`ssl-mode` {} needs `ssl-ca`", mode.as_str()))
            .with_workaround("Set `ssl-ca` to the file with the server's CA certificate.")),
        None => Err(tls_config_error("`ssl-mode` must be REQUIRED, VERIFY_CA or VERIFY_IDENTITY")
            .with_workaround("Correct `ssl-mode`. To disable TLS, remove the `security` block.")),
    }
}

fn tls_config_error(message: impl Into<String>) -> Error {
    Code::TlsInvalid.error(message)
}

/// The contents of `ssl-ca`, `ssl-cert` or `ssl-key`.
struct PemInput {
    /// Key and path, for messages.
    name: String,
    pem: Vec<u8>,
}

impl PemInput {
    /// Takes the PEM data of `key` from `bytes`, or else from `base64`. Fails if only `path` is set, and
    /// returns `None` if nothing is.
    fn new(
        key: &str,
        path: Option<Secret>,
        bytes: Option<Vec<u8>>,
        base64: Option<Secret>,
    ) -> Result<Option<Self>, Error> {
        let filled = |text: Option<Secret>| text.filter(|t| !t.is_empty());
        let path = filled(path);
        // Do not quote PEM data that was entered instead of a path.
        let path = path.as_ref().map(Secret::expose);
        let name = match path.filter(|p| !p.contains('\n')) {
            Some(path) => format!("`{key}` ({path})"),
            None => format!("`{key}`"),
        };

        let pem = match (bytes.filter(|b| !b.is_empty()), filled(base64)) {
            (Some(bytes), _) => bytes,
            (None, Some(text)) if text.expose() == REDACTED => {
                let message = format!("`{key}-base64` is {REDACTED}, the placeholder for a redacted value");
                return Err(tls_config_error(message)
                    .with_workaround("Remove this line and set `ssl-key` to the path of the key file."));
            }
            (None, Some(text)) => STANDARD
                .decode(text.expose())
                .map_err(|_| tls_config_error(format!("`{key}-base64` is not valid base64")))?,
            (None, None) if path.is_some() => {
                return Err(tls_config_error(format!("{name} was sent without the contents of the file"))
                    .with_workaround(
                        "Submit the configuration with `dmctl`, which includes the contents, or put them in \
                     the matching `-base64` key.",
                    ));
            }
            (None, None) => return Ok(None),
        };
        Ok(Some(Self { name, pem }))
    }

    /// Parses the certificates. Fails if there are none.
    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, Error> {
        let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&self.pem).collect();
        let none = || tls_config_error(format!("{} contains no certificate in PEM format", self.name));
        read.ok().filter(|certificates| !certificates.is_empty()).ok_or_else(none)
    }

    /// Parses the certificates as trusted CAs.
    fn roots(&self) -> Result<RootCertStore, Error> {
        let mut roots = RootCertStore::empty();
        for certificate in self.certificates()? {
            let to_error = |e| {
                tls_config_error(format!("{} contains an invalid CA certificate", self.name)).with_cause(e)
            };
            roots.add(certificate).map_err(to_error)?;
        }
        Ok(roots)
    }

    fn private_key(&self) -> Result<PrivateKeyDer<'static>, Error> {
        // Omit the cause, which could quote the key.
        PrivateKeyDer::from_pem_slice(&self.pem).map_err(|_| {
            tls_config_error(format!(
                "{} contains no private key in PEM format (keys with a passphrase are not supported)",
                self.name
            ))
        })
    }
}
