//! `encrypt` and `decrypt`.

use crate::args::{Command, SecretText};
use crate::client::CallOptions;
use crate::context::Context;
use crate::failure::Failure;
use dm_proto::config::KeyRing;
use dm_proto::pb::EncryptRequest;

/// Encrypts a password with the masters' key.
pub(super) async fn encrypt(context: &mut Context, text: SecretText) -> Result<String, Failure> {
    let request = EncryptRequest { plaintext: text.text };
    let options = CallOptions::default();
    let response = context.masters.call(request, options, async |mut c, r| c.encrypt(r).await).await?;
    if response.result { Ok(response.ciphertext) } else { Err(Failure::message(response.msg)) }
}

/// Runs `encrypt` or `decrypt` with a local key file. Returns `None` for other commands, and for `encrypt`
/// without a key file.
pub(super) fn run_locally(command: &Command) -> Option<Result<String, Failure>> {
    match command {
        Command::Encrypt(text) => {
            let keys = read_keys(text)?;
            Some(keys.map(|keys| keys.newest().encrypt(&text.text)))
        }
        Command::Decrypt(text) => Some(decrypt(text)),
        _ => None,
    }
}

fn decrypt(text: &SecretText) -> Result<String, Failure> {
    let Some(keys) = read_keys(text) else {
        let message =
            "decrypt requires --secret-key-path, because masters do not decrypt passwords for clients";
        return Err(Failure::message(message));
    };
    keys?
        .decrypt(&text.text)
        .ok_or_else(|| Failure::message("cannot decrypt the text: it was not encrypted with this secret key"))
}

/// Reads the file of `--secret-key-path`, if the flag is given.
fn read_keys(text: &SecretText) -> Option<Result<KeyRing, Failure>> {
    let path = text.secret_key_path.as_deref()?;
    Some(KeyRing::read(path).map_err(Failure::from))
}
