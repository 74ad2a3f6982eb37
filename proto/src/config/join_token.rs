//! The secret that the members of a cluster without TLS share: its settings, its file, and proofs of knowing it.
use std::{fmt, fs::File, io::Read, path::PathBuf};

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use super::filled;
use crate::error::{Code, Error};

/// Whoever reaches a port gets a proof, and can try tokens against it for as long as they like.
const MIN_CHARACTERS: usize = 32;
/// A path that names something else by mistake, such as a device, is not read to its end.
const MAX_FILE_BYTES: u64 = 4096;

/// `join-token-path` and `join-token-optional`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinTokenConfig {
    /// File with the tokens.
    pub path: PathBuf,
    /// The other end may have no token. One that it has must be right.
    pub optional: bool,
}

impl JoinTokenConfig {
    /// What the keys mean; `None` without a token.
    pub(crate) fn from_keys(path: Option<String>, optional: Option<bool>) -> Result<Option<Self>, Error> {
        let optional = optional.unwrap_or(false);
        match filled(path) {
            None if optional => {
                Err(Code::JoinTokenInvalid.error("`join-token-optional` is set without `join-token-path`"))
            }
            path => Ok(path.map(|path| Self { path: path.into(), optional })),
        }
    }

    /// The tokens in the file.
    pub fn read(&self) -> Result<JoinTokens, Error> {
        let mut bytes = Vec::new();
        let read =
            File::open(&self.path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes));
        let tokens = match read {
            Ok(_) => JoinTokens::parse(&bytes),
            Err(error) => Err(Code::JoinTokenInvalid.error("the file can't be read").with_cause(error)),
        };
        // Somebody may have given the token in place of its file's name.
        let is_name = self.path.exists() || !could_be_token(&self.path.to_string_lossy());
        let name = if is_name { self.path.display().to_string() } else { super::secret::HIDDEN.to_owned() };
        tokens.map_err(|error| error.annotate(format!("join-token-path {name}")))
    }
}

fn could_be_token(text: &str) -> bool {
    text.len() >= MIN_CHARACTERS && !text.starts_with('/') && !text.contains('.')
}

/// HMAC-SHA-256 of a challenge under a token.
pub type Proof = [u8; 32];

/// The tokens of a file, one a line. Each counts: there are two while the token is changed.
#[derive(Clone)]
pub struct JoinTokens(Vec<Hmac<Sha256>>);

impl fmt::Debug for JoinTokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(super::secret::HIDDEN)
    }
}

impl JoinTokens {
    /// Most tokens in a file.
    pub const MAX: usize = 4;

    /// From a file's bytes. No error tells a part of them.
    pub fn parse(bytes: &[u8]) -> Result<Self, Error> {
        let invalid = |why: String| Code::JoinTokenInvalid.error(why);
        if bytes.len() as u64 > MAX_FILE_BYTES {
            return Err(invalid(format!("the file is longer than {MAX_FILE_BYTES} bytes")));
        }
        let text = text_of(bytes);
        let mut tokens = Vec::new();
        for (number, line) in (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty()) {
            if !line.bytes().all(|byte| byte.is_ascii_graphic()) {
                return Err(invalid(format!("line {number} has a blank, or a character that is not ASCII")));
            }
            if line.len() < MIN_CHARACTERS {
                let why =
                    format!("line {number} is too short: a token has at least {MIN_CHARACTERS} characters");
                return Err(invalid(why));
            }
            tokens.push(Hmac::new_from_slice(line.as_bytes()).map_err(|error| invalid(error.to_string()))?);
        }
        match tokens.len() {
            0 => Err(invalid("the file holds no token".into())),
            1..=Self::MAX => Ok(Self(tokens)),
            _ => Err(invalid(format!("the file holds more than {} tokens", Self::MAX))),
        }
    }

    /// One proof for each token.
    pub fn prove(&self, challenge: &[u8]) -> Vec<Proof> {
        self.0
            .iter()
            .map(|token| token.clone().chain_update(challenge).finalize().into_bytes().into())
            .collect()
    }

    /// Whether one of the proofs was made with one of these tokens. Compares in constant time.
    pub fn accepts(&self, challenge: &[u8], proofs: &[Proof]) -> bool {
        let fits =
            |token: &Hmac<Sha256>, proof| token.clone().chain_update(challenge).verify_slice(proof).is_ok();
        self.0.iter().any(|token| proofs.iter().any(|proof| fits(token, proof)))
    }

    /// Whether this is one of the tokens. Compares in constant time.
    pub fn contains(&self, token: &[u8]) -> bool {
        Self::parse(token).is_ok_and(|given| given.0.len() == 1 && self.accepts(b"", &given.prove(b"")))
    }
}

/// Without a byte order mark; Windows saves text as UTF-16 too.
fn text_of(bytes: &[u8]) -> String {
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
    fn a_file_means_the_same_however_it_was_saved() {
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
            assert!(tokens.accepts(b"one", &tokens.prove(b"one")));
            assert!(!tokens.accepts(b"two", &tokens.prove(b"one")) && !tokens.accepts(b"one", &[]));
        }
    }

    #[test]
    fn what_is_no_token_is_refused_and_not_shown() {
        for (file, says) in [
            ("\r\n".to_owned(), "holds no token"),
            (format!("{TOKEN}\n{}", &TOKEN[..31]), "line 2 is too short"),
            (format!("token = {TOKEN}"), "line 1 has a blank"),
            (format!("{TOKEN}\n").repeat(5), "more than 4"),
            (TOKEN.repeat(200), "longer than"),
        ] {
            let error = JoinTokens::parse(file.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(says) && !error.contains(&TOKEN[..16]), "{error}");
        }
        let read = |path: &str| JoinTokenConfig { path: path.into(), optional: false }.read().unwrap_err();
        assert!(read("/no/join.token").message.contains("/no/join.token"));
        assert!(!read(TOKEN).to_string().contains(TOKEN));
        assert!(JoinTokenConfig::from_keys(None, Some(true)).is_err());
    }
}
