//! Tests of `security` blocks, as written by users and by DM's dmctl.
use std::fs;

use base64::{Engine, engine::general_purpose::STANDARD};
use rcgen::{CertifiedKey, generate_simple_self_signed};

use super::{
    KeyRing, SourceConfig, TaskConfig, decrypt_secrets, encrypt_secrets, redact_secrets, with_tls_files,
};
use crate::error::{Code, Error};

/// Returns a self-signed certificate and its key.
fn self_signed_pair() -> (String, String) {
    let CertifiedKey { cert, signing_key } = generate_simple_self_signed(vec!["db".to_owned()]).unwrap();
    (cert.pem(), signing_key.serialize_pem())
}

fn source(security: &str) -> String {
    format!("source-id: s\nfrom:\n  host: h\n  port: 1\n  user: u\n  security:\n{security}")
}

fn base64(key: &str, text: &str) -> String {
    format!("    {key}-base64: {}\n", STANDARD.encode(text))
}

fn parse_error(security: &str) -> Error {
    let error = SourceConfig::parse(&source(security)).unwrap_err();
    assert!(error.is(Code::TlsInvalid) && error.message.starts_with("from: "), "{error}");
    error
}

#[test]
fn tls_files_are_read_once_and_embedded() {
    let dir = std::env::temp_dir().join(format!("dm-proto-tls-{}", std::process::id()));
    fs::create_dir_all(&dir).unwrap();
    let (cert, key) = self_signed_pair();
    let path = |name: &str| dir.join(name).display().to_string();
    fs::write(path("cert"), &cert).unwrap();
    fs::write(path("key"), &key).unwrap();
    let written =
        source(&format!("    ssl-ca: {0}\n    ssl-cert: {0}\n    ssl-key: {1}\n", path("cert"), path("key")));
    assert!(
        parse_error(&written[written.find("    ssl").unwrap()..]).message.contains("without the content")
    );
    let read = with_tls_files(&written).unwrap();
    fs::remove_dir_all(&dir).unwrap();
    let config = SourceConfig::parse(&read).unwrap();
    assert!(config.from.tls.is_some() && config.warnings.is_empty(), "{:?}", config.warnings);
    assert!(!format!("{config:?}").contains(&STANDARD.encode(&key)[40..80]));
    assert_eq!(with_tls_files(&read).unwrap(), read, "nothing is left to read");
    let error = with_tls_files(&written).unwrap_err();
    assert!(error.is(Code::TlsInvalid) && error.message.contains(&path("cert")), "{error}");
}

/// DM's dmctl sends byte lists, includes every key, and leaves paths of its own machine in the file.
#[test]
fn block_from_dms_dmctl_is_accepted() {
    let (cert, key) = self_signed_pair();
    let list = |text: &str| text.bytes().map(|b| format!("    - {b}\n")).collect::<String>();
    let file = source(&format!(
        "    ssl-ca: /elsewhere/ca.pem\n    ssl-cert: /elsewhere/cert.pem\n    ssl-key: /elsewhere/key.pem\n    cert-allowed-cn: []\n    \
         ssl-ca-bytes:\n{0}    ssl-key-bytes:\n{1}    ssl-cert-bytes:\n{0}    ssl-ca-base64: \"\"\n    ssl-key-base64: \"\"\n    \
         ssl-cert-base64: \"\"\n",
        list(&cert),
        list(&key)
    ));
    let gathered = with_tls_files(&file).unwrap();
    assert_eq!(SourceConfig::parse(&gathered).unwrap().from, SourceConfig::parse(&file).unwrap().from);
    assert!(gathered.len() < file.len() / 2);
    let empty = "    ssl-ca: \"\"\n    ssl-ca-bytes: []\n    ssl-key-base64: \"\"\n    cert-allowed-cn: []\n";
    assert!(SourceConfig::parse(&source(empty)).unwrap().from.tls.is_none());
}

#[test]
fn the_private_key_is_a_secret() {
    let (cert, key) = self_signed_pair();
    let plain = STANDARD.encode(&key);
    let bytes: Vec<String> = key.bytes().map(|b| b.to_string()).collect();
    let certificates = base64("ssl-ca", &cert) + &base64("ssl-cert", &cert);
    let secret = KeyRing::parse(&"7".repeat(64)).unwrap();
    for written in [base64("ssl-key", &key), format!("    ssl-key-bytes: [{}]\n", bytes.join(", "))] {
        let file = source(&(certificates.clone() + &written));
        let seen = redact_secrets(&file).unwrap();
        assert!(
            seen.contains("******")
                && !seen.contains(&plain[40..80])
                && !seen.contains(&bytes[40..60].join(", "))
        );
        assert!(SourceConfig::parse(&seen).unwrap_err().message.contains("redacted"));
        let kept = encrypt_secrets(&file, &secret).unwrap();
        assert!(!kept.contains(&plain[40..80]) && !kept.contains(&bytes[40..60].join(", ")));
        let back = SourceConfig::parse(&decrypt_secrets(&kept, &secret).unwrap()).unwrap();
        assert_eq!(back.from, SourceConfig::parse(&file).unwrap().from);
    }
}

#[test]
fn invalid_tls_input_is_rejected_with_its_key() {
    let ((cert, key), (_, other)) = (self_signed_pair(), self_signed_pair());
    let [ca, cert_line, key_line] =
        [("ssl-ca", &cert), ("ssl-cert", &cert), ("ssl-key", &key)].map(|(k, v)| base64(k, v));
    for (security, expected) in [
        (cert_line.clone(), "`ssl-cert` needs `ssl-key`"),
        (key_line.clone(), "`ssl-key` needs `ssl-cert`"),
        (
            format!("    ssl-ca: /etc/ca.pem\n{}", base64("ssl-ca", "nothing")),
            "`ssl-ca` (/etc/ca.pem) contains no certificate",
        ),
        (format!("{cert_line}{}", base64("ssl-key", "hunter2")), "`ssl-key` contains no private key"),
        (
            format!("{cert_line}{}", base64("ssl-key", &other)),
            "`ssl-cert` and `ssl-key` cannot be used together",
        ),
        ("    ssl-ca-base64: '?'\n".to_owned(), "`ssl-ca-base64` is not valid base64"),
        ("    cert-allowed-cn: [db]\n".to_owned(), "`cert-allowed-cn` needs `ssl-ca`"),
    ] {
        let error = parse_error(&security);
        assert!(
            error.message.contains(expected) && !error.to_string().contains("hunter2"),
            "{expected}: {error}"
        );
    }
    assert!(SourceConfig::parse(&source(&ca)).unwrap().warnings.is_empty());
    let unproven = SourceConfig::parse(&source(&(cert_line + &key_line))).unwrap();
    assert!(unproven.warnings[0].contains("without `ssl-ca`"), "{:?}", unproven.warnings);
    let task = format!(
        "name: t\ntask-mode: all\ntarget-database:\n  host: h\n  port: 1\n  user: u\n  security:\n{ca}mysql-instances: [{{source-id: s}}]\n"
    );
    assert!(TaskConfig::parse(&task).unwrap().subtasks[0].target.tls.is_some());
}

/// A master reads paths that a client supplies. This must not disclose anything but certificates.
#[test]
fn only_certificates_and_keys_are_read_and_only_certificates_shown() {
    let dir = std::env::temp_dir().join(format!("dm-proto-read-{}", std::process::id()));
    fs::create_dir_all(&dir).unwrap();
    let (cert, key) = self_signed_pair();
    let path = |name: &str| dir.join(name).display().to_string();
    fs::write(path("secret"), "hunter2").unwrap();
    fs::write(path("key"), &key).unwrap();
    fs::write(path("both"), format!("{key}{cert}hunter2")).unwrap();
    for wrong in [path("secret"), path("key"), dir.display().to_string(), "/dev/zero".to_owned()] {
        let error = with_tls_files(&source(&format!("    ssl-ca: {wrong}\n"))).unwrap_err();
        assert!(error.is(Code::TlsInvalid) && !error.to_string().contains("hunter2"), "{error}");
    }
    let read =
        with_tls_files(&source(&format!("    ssl-cert: {0}\n    ssl-key: {0}\n", path("both")))).unwrap();
    fs::remove_dir_all(&dir).unwrap();
    assert!(SourceConfig::parse(&read).unwrap().from.tls.is_some());
    // YAML folds long strings into several lines.
    let seen: String = redact_secrets(&read).unwrap().split_whitespace().collect();
    assert!(seen.contains(&STANDARD.encode(&cert)) && seen.contains("ssl-key-base64:"), "{seen}");
}
