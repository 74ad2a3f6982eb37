//! The `security` block of a database: TLS of the connections to it.

use std::{fmt, sync::Arc};

use base64::{Engine, engine::general_purpose::STANDARD};
use rustls::{
    ClientConfig, RootCertStore,
    crypto::ring,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use schemars::JsonSchema;
use serde::Deserialize;

use super::{Secret, secret::HIDDEN, server_check::ServerCheck};
use crate::error::{Code, Error};

/// How connections to one database are made secure: whom to trust, and what to show.
#[derive(Clone)]
pub struct DatabaseTls {
    material: Material,
    client: Arc<ClientConfig>,
}

impl DatabaseTls {
    /// For whoever opens a connection.
    pub fn client(&self) -> &Arc<ClientConfig> {
        &self.client
    }

    /// PEM texts under the keys of DM's files. The last one is a secret.
    pub fn pem(&self) -> [(&'static str, Option<&[u8]>); 3] {
        let Material { ca, cert, key, names: _ } = &self.material;
        [
            ("ssl-ca-bytes", ca.as_deref()),
            ("ssl-cert-bytes", cert.as_deref()),
            ("ssl-key-bytes", key.as_deref()),
        ]
    }

    /// Common names of which the server's certificate must have one; none = any.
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

impl fmt::Debug for DatabaseTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HIDDEN)
    }
}

/// What a client is made of; PEM texts.
#[derive(Clone, PartialEq, Eq)]
struct Material {
    ca: Option<Vec<u8>>,
    cert: Option<Vec<u8>>,
    key: Option<Vec<u8>>,
    names: Vec<String>,
}

/// The block as written; DM's dmctl fills the byte lists in.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct SecurityYaml {
    /// File with the certificates of the CAs to one of which the server's certificate has to lead. dmctl reads it and sends its content
    /// along. Default: any server is trusted.
    ssl_ca: Option<Secret>,
    /// File with the certificate that the task shows to the server. dmctl reads it and sends its content along.
    ssl_cert: Option<Secret>,
    /// File with the private key of that certificate. dmctl reads it and sends its content along.
    ssl_key: Option<Secret>,
    /// Content of `ssl-ca` as a list of bytes, as DM's dmctl writes it.
    ssl_ca_bytes: Option<Vec<u8>>,
    /// Content of `ssl-cert` as a list of bytes, as DM's dmctl writes it.
    ssl_cert_bytes: Option<Vec<u8>>,
    /// Content of `ssl-key` as a list of bytes, as DM's dmctl writes it.
    ssl_key_bytes: Option<Vec<u8>>,
    /// Content of `ssl-ca` in base64.
    ssl_ca_base64: Option<Secret>,
    /// Content of `ssl-cert` in base64.
    ssl_cert_base64: Option<Secret>,
    /// Content of `ssl-key` in base64.
    ssl_key_base64: Option<Secret>,
    /// Common names of which the server's certificate must have one. Needs `ssl-ca`. Default: any name.
    cert_allowed_cn: Option<Vec<String>>,
}

impl SecurityYaml {
    /// `None` where nothing is asked for: DM's dmctl sends every key with an empty value.
    pub(crate) fn validate(self, warnings: &mut Vec<String>) -> Result<Option<DatabaseTls>, Error> {
        let ca = Given::new("ssl-ca", self.ssl_ca, self.ssl_ca_bytes, self.ssl_ca_base64)?;
        let cert = Given::new("ssl-cert", self.ssl_cert, self.ssl_cert_bytes, self.ssl_cert_base64)?;
        let key = Given::new("ssl-key", self.ssl_key, self.ssl_key_bytes, self.ssl_key_base64)?;
        let names = self.cert_allowed_cn.unwrap_or_default().into_iter().map(|n| n.trim().to_owned());
        let names: Vec<String> = names.filter(|n| !n.is_empty()).collect();
        if ca.is_none() && cert.is_none() && key.is_none() && names.is_empty() {
            return Ok(None);
        }
        // Deprecated for its lack of post-quantum algorithms; the other provider wants far more to be built.
        #[allow(deprecated)]
        let provider = Arc::new(ring::default_provider());
        let roots = ca.as_ref().map(Given::roots).transpose()?;
        if roots.is_none() && !names.is_empty() {
            return Err(invalid("`cert-allowed-cn` needs `ssl-ca`: without it any certificate is accepted"));
        }
        if roots.is_none() {
            warnings.push("`security` without `ssl-ca`: connections are encrypted, but any server is taken for the right one".into());
        }
        let authorities = ca.as_ref().map(Given::certificates).transpose()?.unwrap_or_default();
        let check = ServerCheck::new(roots, authorities, names.clone(), &provider);
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|e| invalid("TLS can't be set up").with_cause(e))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(check));
        let client = match (&cert, &key) {
            (None, None) => builder.with_no_client_auth(),
            (Some(cert), Some(key)) => {
                let unfit = |e| {
                    invalid(format!("{} and {} can't be used together", cert.name, key.name)).with_cause(e)
                };
                builder.with_client_auth_cert(cert.certificates()?, key.key()?).map_err(unfit)?
            }
            (Some(one), None) => return Err(invalid(format!("{} needs `ssl-key`", one.name))),
            (None, Some(one)) => return Err(invalid(format!("{} needs `ssl-cert`", one.name))),
        };
        let [ca, cert, key] = [ca, cert, key].map(|given| given.map(|g| g.pem));
        Ok(Some(DatabaseTls { material: Material { ca, cert, key, names }, client: Arc::new(client) }))
    }
}

fn invalid(message: impl Into<String>) -> Error {
    Code::TlsInvalid.error(message)
}

/// One of the three, in whichever form.
struct Given {
    /// Key and path, for messages.
    name: String,
    pem: Vec<u8>,
}

impl Given {
    /// Bytes win over base64, which wins over a path.
    fn new(
        key: &str,
        path: Option<Secret>,
        bytes: Option<Vec<u8>>,
        base64: Option<Secret>,
    ) -> Result<Option<Self>, Error> {
        let filled = |text: Option<Secret>| text.filter(|t| !t.is_empty());
        let path = filled(path);
        // A whole PEM text in the wrong place is not repeated.
        let path = path.as_ref().map(Secret::expose);
        let name = match path.filter(|p| !p.contains('\n')) {
            Some(path) => format!("`{key}` ({path})"),
            None => format!("`{key}`"),
        };
        let pem = match (bytes.filter(|b| !b.is_empty()), filled(base64)) {
            (Some(bytes), _) => bytes,
            (None, Some(text)) if text.expose() == HIDDEN => {
                let message = format!("`{key}-base64` is {HIDDEN}, which stands for one that is not shown");
                return Err(invalid(message)
                    .with_workaround("Please put the file's path into `ssl-key` and take this line out."));
            }
            (None, Some(text)) => STANDARD
                .decode(text.expose())
                .map_err(|_| invalid(format!("`{key}-base64` is no base64 text")))?,
            (None, None) if path.is_some() => {
                return Err(invalid(format!("{name} came without the content of the file")).with_workaround(
                    "Please use `dmctl`, which sends the content along, or put it into the `-base64` key beside this one.",
                ));
            }
            (None, None) => return Ok(None),
        };
        Ok(Some(Self { name, pem }))
    }

    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, Error> {
        let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&self.pem).collect();
        let none = || invalid(format!("{} holds no certificate in PEM form", self.name));
        read.ok().filter(|certificates| !certificates.is_empty()).ok_or_else(none)
    }

    fn roots(&self) -> Result<RootCertStore, Error> {
        let mut roots = RootCertStore::empty();
        for certificate in self.certificates()? {
            let unfit =
                |e| invalid(format!("{} holds a certificate that can't be a CA's", self.name)).with_cause(e);
            roots.add(certificate).map_err(unfit)?;
        }
        Ok(roots)
    }

    fn key(&self) -> Result<PrivateKeyDer<'static>, Error> {
        // The cause could quote it.
        PrivateKeyDer::from_pem_slice(&self.pem).map_err(|_| {
            invalid(format!(
                "{} holds no private key in PEM form (one with a passphrase can't be used)",
                self.name
            ))
        })
    }
}
