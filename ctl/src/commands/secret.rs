//! `encrypt` and `decrypt`.

use crate::args::{Command, SecretText};
use crate::client::CallOptions;
use crate::context::Context;
use crate::failure::Failure;
use dm_proto::config::SecretKey;
use dm_proto::pb::EncryptRequest;

/// Encrypts a password with the masters' key.
pub(super) async fn encrypt(context: &mut Context, text: SecretText) -> Result<String, Failure> {
    let request = EncryptRequest { plaintext: text.text };
    let options = CallOptions::default();
    let answer = context.masters.call(request, options, async |mut c, r| c.encrypt(r).await).await?;
    if answer.result { Ok(answer.ciphertext) } else { Err(Failure::message(answer.msg)) }
}

/// Encrypts or decrypts with a key file, without a master; `None` for every other command.
pub(super) fn run_locally(command: &Command) -> Option<Result<String, Failure>> {
    let with = |text: &SecretText, change: fn(&SecretKey, &str) -> Option<String>| {
        let key = SecretKey::read(text.secret_key_path.as_deref()?);
        let changed = key.map_err(Failure::from).map(|key| change(&key, &text.text));
        Some(changed.and_then(|text| {
            text.ok_or_else(|| Failure::message("this is not what `dmctl encrypt` gives with this key"))
        }))
    };
    match command {
        Command::Encrypt(text) => with(text, |key, text| Some(key.encrypt(text))),
        Command::Decrypt(text) => with(text, |key, text| key.decrypt(text)).or_else(|| {
            let why = "decrypt needs --secret-key-path: masters don't decrypt passwords";
            Some(Err(Failure::message(why)))
        }),
        _ => None,
    }
}
