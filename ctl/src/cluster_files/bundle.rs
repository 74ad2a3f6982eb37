//! Files with several certificates in PEM format, such as a `ca.pem` during a change of the CA.

use x509_parser::pem::parse_x509_pem;

const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";

/// One certificate of a file.
#[derive(Clone)]
pub(super) struct Certificate {
    /// The text from `BEGIN` to `END`, as the file has it.
    text: String,
    der: Vec<u8>,
    subject: Vec<u8>,
    issuer: Vec<u8>,
    pub public_key: Vec<u8>,
    pub common_name: String,
    /// The end of its validity, as a Unix timestamp.
    pub expires: i64,
}

impl Certificate {
    fn parse(text: &str) -> Option<Self> {
        let (_, pem) = parse_x509_pem(text.as_bytes()).ok()?;
        let parsed = pem.parse_x509().ok()?;
        let common_name = parsed.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
        Some(Self {
            text: text.to_owned(),
            der: pem.contents.clone(),
            subject: parsed.subject().as_raw().to_vec(),
            issuer: parsed.issuer().as_raw().to_vec(),
            public_key: parsed.public_key().subject_public_key.data.to_vec(),
            common_name: common_name.unwrap_or_default().to_owned(),
            expires: parsed.validity().not_after.timestamp(),
        })
    }

    /// Returns the text of a file with only this certificate.
    pub(super) fn pem(&self) -> String {
        format!("{}\n", self.text)
    }

    /// Returns whether `other` names this CA as its issuer, even if it has expired.
    pub(super) fn is_issuer_of(&self, other: &Self) -> bool {
        self.subject == other.issuer
    }

    pub(super) fn is_in(&self, file: &str) -> bool {
        certificates(file).contains(self)
    }

    /// Returns `file` with this certificate at its end, unless it has the certificate already.
    pub(super) fn added_to(&self, file: &str) -> String {
        if self.is_in(file) {
            return file.to_owned();
        }
        let separator = if file.is_empty() || file.ends_with('\n') { "" } else { "\n" };
        format!("{file}{separator}{}", self.pem())
    }

    /// Returns `file` without this certificate. All other text remains.
    pub(super) fn removed_from(&self, file: &str) -> String {
        let mut remaining = file.to_owned();
        for copy in certificates(file).iter().filter(|certificate| *certificate == self) {
            for line_end in ["\r\n", "\n", ""] {
                remaining = remaining.replace(&format!("{}{line_end}", copy.text), "");
            }
        }
        remaining
    }
}

impl PartialEq for Certificate {
    fn eq(&self, other: &Self) -> bool {
        self.der == other.der
    }
}

/// Returns the valid certificates in the text of a file.
pub(super) fn certificates(file: &str) -> Vec<Certificate> {
    let blocks = file.split_inclusive(END).filter_map(|part| part.get(part.rfind(BEGIN)?..));
    blocks.filter_map(Certificate::parse).collect()
}
