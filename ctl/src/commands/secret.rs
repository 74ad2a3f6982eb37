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
    let with = |text: &SecretText, change: fn(&KeyRing, &str) -> Option<String>| {
        let key = KeyRing::read(text.secret_key_path.as_deref()?);
        let changed = key.map_err(Failure::from).map(|key| change(&key, &text.text));
        Some(changed.and_then(|text| {
            text.ok_or_else(|| {
                Failure::message("cannot decrypt the text: it was not encrypted with this secret key")
            })
        }))
    };
    match command {
        Command::Encrypt(text) => with(text, |key, text| Some(key.newest().encrypt(text))),
        Command::Decrypt(text) => with(text, |key, text| key.decrypt(text)).or_else(|| {
            let message =
                "decrypt requires --secret-key-path, because masters do not decrypt passwords for clients";
            Some(Err(Failure::message(message)))
        }),
        _ => None,
    }
}
