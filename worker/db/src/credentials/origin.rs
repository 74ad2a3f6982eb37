//! Reads a password from a credential's file or program. No error quotes what was read.
use std::{path::Path, process::Stdio, time::Duration};

use dm_dial::Password;
use dm_proto::config::{Credential, PasswordOrigin};
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    process::Command,
    time::timeout,
};

use crate::process_group::ProcessGroup;

/// The time for one read or run. It is shorter than the timeout of a pre-check, which waits for it.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the output of a program that has exited may stay open. A daemon that it has started may keep the pipe.
const OUTPUT_GRACE: Duration = Duration::from_secs(1);
/// Several times the size of an IAM token.
const MAX_BYTES: u64 = 16 << 10;

/// Returns the current password of `credential`, or the reason why there is none.
pub(super) async fn read_password(credential: &Credential) -> Result<Password, String> {
    let reading = async {
        match &credential.origin {
            PasswordOrigin::File(path) => parse_password(&read_file(path).await?),
            PasswordOrigin::Program(path) => parse_password(&run_program(path, credential).await?),
        }
    };
    let timed_out = |_| Err(format!("timed out after {READ_TIMEOUT:?}"));
    let result = timeout(READ_TIMEOUT, reading).await.unwrap_or_else(timed_out);

    result.map_err(|cause| match &credential.origin {
        PasswordOrigin::File(path) => format!("cannot read a password from {}: {cause}", path.display()),
        PasswordOrigin::Program(path) => format!("the program {} gave no password: {cause}", path.display()),
    })
}

async fn read_file(path: &Path) -> Result<Vec<u8>, String> {
    // Opening a pipe would block a thread for ever.
    if !tokio::fs::metadata(path).await.map_err(|error| error.to_string())?.is_file() {
        return Err("it is not a regular file".to_owned());
    }

    let mut bytes = Vec::new();
    read_bounded(tokio::fs::File::open(path).await.map_err(|error| error.to_string())?, &mut bytes).await?;
    Ok(bytes)
}

async fn run_program(path: &Path, credential: &Credential) -> Result<Vec<u8>, String> {
    let mut child = Command::new(path)
        .env("RAFT_DM_CREDENTIAL", &credential.name)
        .env("RAFT_DM_HOST", &credential.host)
        .env("RAFT_DM_PORT", credential.port.to_string())
        .env("RAFT_DM_USER", &credential.user)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        // A script with `set -x`, or a client in its debug mode, writes the password to standard error.
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()
        .map_err(|error| error.to_string())?;
    let mut group = ProcessGroup::led_by(child.id());
    let stdout = child.stdout.take().ok_or("its output is not connected")?;

    let mut bytes = Vec::new();
    let status = {
        let mut reading = std::pin::pin!(read_bounded(stdout, &mut bytes));
        tokio::select! {
            read = &mut reading => {
                read?;
                child.wait().await
            }
            status = child.wait() => {
                timeout(OUTPUT_GRACE, reading).await.unwrap_or(Ok(()))?;
                status
            }
        }
    };
    group.release();

    match status.map_err(|error| error.to_string())? {
        status if status.success() => Ok(bytes),
        status => Err(status.to_string()),
    }
}

async fn read_bounded(input: impl AsyncRead + Unpin, bytes: &mut Vec<u8>) -> Result<(), String> {
    let mut input = input.take(MAX_BYTES + 1);
    // Unlike `read_to_end`, this loop is certain to keep what it has read when it is cancelled.
    while input.read_buf(bytes).await.map_err(|error| error.to_string())? > 0 {}

    if bytes.len() as u64 > MAX_BYTES {
        return Err(format!("the text is longer than {MAX_BYTES} bytes"));
    }
    Ok(())
}

/// Returns the one line of `bytes`. Anything else is rejected, because trying it would count as a failed login.
fn parse_password(bytes: &[u8]) -> Result<Password, String> {
    let text = std::str::from_utf8(bytes).map_err(|_| "the text is not UTF-8")?;
    let line = text.strip_prefix('\u{feff}').unwrap_or(text).trim_end_matches(['\r', '\n']);
    if line.is_empty() {
        return Err("the text is empty".to_owned());
    }
    if line.contains(['\r', '\n', '\0']) {
        return Err("the text has more than one line, or a zero byte".to_owned());
    }
    Ok(Password::new(line))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use dm_proto::config::CredentialConfig;

    use super::*;

    #[test]
    fn only_the_line_counts() {
        for text in [" a b ", " a b \n", "\u{feff} a b \r\n", " a b \n\n"] {
            assert_eq!(parse_password(text.as_bytes()).unwrap().expose(), " a b ", "{text:?}");
        }
        for bytes in [&b""[..], b"\r\n", b"{\n}\n", b"a\0", b"\xff\xfea\0"] {
            assert!(parse_password(bytes).is_err(), "{bytes:?}");
        }
    }

    #[tokio::test]
    async fn a_program_is_bounded_and_its_output_stays_out_of_errors() {
        let scratch = dm_tests::Scratch::new("credential").unwrap();
        let path = scratch.path().join("program");
        let config = CredentialConfig {
            host: "db".into(),
            port: 1,
            user: "dm".into(),
            password_command: Some(path.clone()),
            ..CredentialConfig::default()
        };
        let credential = config.load("shop").unwrap();
        let run = async |script: &str| {
            std::fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o700)).unwrap();
            read_password(&credential).await
        };

        let printed = run("echo $RAFT_DM_CREDENTIAL $RAFT_DM_USER $RAFT_DM_HOST $RAFT_DM_PORT").await;
        assert_eq!(printed.unwrap().expose(), "shop dm db 1");
        let failed = format!("the program {} gave no password: ", path.display());
        assert_eq!(run("echo secret; echo secret >&2; exit 3").await, Err(format!("{failed}exit status: 3")));
        assert_eq!(run("yes secret").await, Err(format!("{failed}the text is longer than 16384 bytes")));

        // The child that keeps the output open ends when the script's file is replaced.
        let with_daemon = run("while grep -q while $0; do sleep 0.1; done &\necho secret").await;
        assert_eq!(with_daemon.unwrap().expose(), "secret");

        tokio::time::pause();
        assert_eq!(run("exec sleep 1000").await, Err(format!("{failed}timed out after 15s")));
    }
}
