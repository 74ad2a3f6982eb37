//! The join token: the shared secret that authenticates cluster members without TLS.
use std::{fmt, fs::File, io::Read, path::PathBuf};

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use super::non_empty;
use crate::error::{Code, Error};

/// Anyone who can reach a port obtains an HMAC and can brute-force it offline, so tokens must be long.
const MIN_CHARACTERS: usize = 32;
/// Limits the read in case the path refers to something else, such as a device.
const MAX_FILE_BYTES: u64 = 4096;

/// `join-token-path` and `join-token-optional`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinTokenConfig {
    /// File with the tokens.
    pub path: PathBuf,
    /// Whether peers without a token are accepted. A wrong token still fails the handshake, but a token in an
    /// HTTP header is then not checked.
    pub optional: bool,
}

impl JoinTokenConfig {
    /// Validates `join-token-path` and `join-token-optional`. Returns `None` if no token is configured.
    pub(crate) fn from_keys(path: Option<String>, optional: Option<bool>) -> Result<Option<Self>, Error> {
        let optional = optional.unwrap_or(false);
        match non_empty(path) {
            None if optional => Err(Code::JoinTokenInvalid
                .error("`join-token-optional` is set without `join-token-path`")
                .with_workaround(
                    "Set `join-token-path` to the cluster's token file, or remove \
                     `join-token-optional`.",
                )),
            path => Ok(path.map(|path| Self { path: path.into(), optional })),
        }
    }

    /// Reads the tokens from the configured file.
    pub fn read(&self) -> Result<JoinTokens, Error> {
        let mut bytes = Vec::new();
        let read =
            File::open(&self.path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes));
        let tokens = match read {
            Ok(_) => JoinTokens::parse(&bytes),
            Err(error) => Err(Code::JoinTokenInvalid.error("cannot read the file").with_cause(error)),
        };

        // The user may have entered the token itself instead of a path, and the error must not reveal it.
        let is_name = self.path.exists() || !could_be_token(&self.path.to_string_lossy());
        let name = if is_name { self.path.display().to_string() } else { super::secret::REDACTED.to_owned() };
        tokens.map_err(|error| error.annotate(format!("join-token-path {name}")))
    }
}

/// Returns whether `text` looks like a join token rather than a file path.
fn could_be_token(text: &str) -> bool {
    text.len() >= MIN_CHARACTERS && !text.starts_with('/') && !text.contains('.')
}

/// HMAC-SHA-256 of a challenge under a token.
pub type TokenMac = [u8; 32];

/// The tokens of a token file, one per line. All are valid, which allows a token to be rotated.
#[derive(Clone)]
pub struct JoinTokens(Vec<Hmac<Sha256>>);

impl fmt::Debug for JoinTokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(super::secret::REDACTED)
    }
}

impl JoinTokens {
    /// The maximum number of tokens in a file.
    pub const MAX: usize = 4;

    /// Parses the contents of a token file. Errors never quote the contents.
    pub fn parse(bytes: &[u8]) -> Result<Self, Error> {
        let invalid = |reason: String| Code::JoinTokenInvalid.error(reason);
        if bytes.len() as u64 > MAX_FILE_BYTES {
            return Err(invalid(format!("the file is longer than {MAX_FILE_BYTES} bytes")));
        }

        let text = decode_text(bytes);
        let mut tokens = Vec::new();
        for (number, line) in (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty()) {
            if !line.bytes().all(|byte| byte.is_ascii_graphic()) {
                return Err(invalid(format!("line {number} contains a space or a non-ASCII character")));
            }
            if line.len() < MIN_CHARACTERS {
                let reason =
                    format!("line {number} is too short: a token has at least {MIN_CHARACTERS} characters");
                return Err(invalid(reason));
            }
            tokens.push(Hmac::new_from_slice(line.as_bytes()).map_err(|error| invalid(error.to_string()))?);
        }

        match tokens.len() {
            0 => Err(invalid("the file contains no token".into())),
            1..=Self::MAX => Ok(Self(tokens)),
            _ => Err(invalid(format!("the file contains more than {} tokens", Self::MAX))),
        }
    }

    /// Returns the HMAC of `challenge` under each token.
    pub fn sign(&self, challenge: &[u8]) -> Vec<TokenMac> {
        self.0
            .iter()
            .map(|token| token.clone().chain_update(challenge).finalize().into_bytes().into())
            .collect()
    }

    /// Returns whether any of `macs` is the HMAC of `challenge` under one of the tokens. Compares in constant
    /// time.
    pub fn accepts(&self, challenge: &[u8], macs: &[TokenMac]) -> bool {
        let verifies =
            |token: &Hmac<Sha256>, mac| token.clone().chain_update(challenge).verify_slice(mac).is_ok();
        self.0.iter().any(|token| macs.iter().any(|mac| verifies(token, mac)))
    }

    /// Returns whether `token` is one of the tokens. Compares in constant time.
    pub fn contains(&self, token: &[u8]) -> bool {
        Self::parse(token).is_ok_and(|given| given.0.len() == 1 && self.accepts(b"", &given.sign(b"")))
    }
}

/// Decodes UTF-8, or UTF-16 as Windows may save it, and strips the byte order mark.
fn decode_text(bytes: &[u8]) -> String {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        String::from_utf16_lossy(&bytes.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>())
    };
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => String::from_utf8_lossy(rest).into_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "0123456789abcdef0123456789abcdef";

    #[test]
    fn token_file_is_read_in_any_encoding() {
        let windows = format!("\u{feff}{TOKEN}\r\n");
        for file in [
            TOKEN.into(),
            format!("\n {TOKEN} \n\n").into_bytes(),
            windows.clone().into_bytes(),
            windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            format!("{}\r\n{TOKEN}", TOKEN.to_uppercase()).into_bytes(),
        ] {
            let tokens = JoinTokens::parse(&file).unwrap();
            assert!(tokens.contains(TOKEN.as_bytes()), "{file:?}");
            assert!(!tokens.contains(format!("{TOKEN}0").as_bytes()) && !tokens.contains(b""));
            assert!(tokens.accepts(b"one", &tokens.sign(b"one")));
            assert!(!tokens.accepts(b"two", &tokens.sign(b"one")) && !tokens.accepts(b"one", &[]));
        }
    }

    #[test]
    fn invalid_tokens_are_rejected_without_being_quoted() {
        for (file, expected) in [
            ("\r\n".to_owned(), "contains no token"),
            (format!("{TOKEN}\n{}", &TOKEN[..31]), "line 2 is too short"),
            (format!("token = {TOKEN}"), "line 1 contains a space"),
            (format!("{TOKEN}\n").repeat(5), "more than 4"),
            (TOKEN.repeat(200), "longer than"),
        ] {
            let error = JoinTokens::parse(file.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains(&TOKEN[..16]), "{error}");
        }
        let read = |path: &str| JoinTokenConfig { path: path.into(), optional: false }.read().unwrap_err();
        assert!(read("/no/join.token").message.contains("/no/join.token"));
        assert!(!read(TOKEN).to_string().contains(TOKEN));
        assert!(JoinTokenConfig::from_keys(None, Some(true)).is_err());
    }
}
