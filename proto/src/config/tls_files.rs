//! Embeds the certificate and key files of a `security` block in the configuration, so that only one machine
//! needs the files.
use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

use base64::{Engine, engine::general_purpose::STANDARD};

use super::node::{YamlNode, find_value};
use crate::error::{Code, Error};

/// Blocks that may have a `security` block.
pub(super) const DATABASE_BLOCKS: [&str; 2] = ["target-database", "from"];
const TLS_FILE_KEYS: [&str; 3] = ["ssl-ca", "ssl-cert", "ssl-key"];

/// Reads the local files that the `security` block refers to, and returns `file` with their contents
/// embedded. The text is unchanged if there is nothing to embed.
///
/// DM's `dmctl` does this for `start-task` and `operate-source`, but leaves it to the master for
/// `check-task`.
pub fn with_tls_files(file: &str) -> Result<String, Error> {
    if !file.contains("security") {
        return Ok(file.to_owned());
    }

    let mut node = YamlNode::parse(file)?;
    let has_changed = node.embed_tls(Some(&read_pem_file))?;
    if has_changed { node.to_yaml() } else { Ok(file.to_owned()) }
}

type FileReader<'a> = &'a dyn Fn(&Path) -> io::Result<Vec<u8>>;

/// Far larger than any certificate chain.
const MAX_PEM_FILE_BYTES: u64 = 1 << 20;

/// Reads a regular file of limited size. A client supplies the path, and a device or pipe would block the
/// master.
pub(super) fn read_pem_file(path: &Path) -> io::Result<Vec<u8>> {
    if !path.metadata()?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }

    let mut bytes = Vec::new();
    let length = File::open(path)?.take(MAX_PEM_FILE_BYTES + 1).read_to_end(&mut bytes)?;
    if length as u64 > MAX_PEM_FILE_BYTES {
        return Err(io::Error::other(format!("the file is larger than {MAX_PEM_FILE_BYTES} bytes")));
    }
    Ok(bytes)
}

/// Returns how the labels of the PEM sections for `key` end.
pub(super) fn pem_kind(key: &str) -> &'static str {
    if key == "ssl-key" { "PRIVATE KEY" } else { "CERTIFICATE" }
}

/// Returns only the PEM sections whose label ends with `kind`. Certificates are shown to users, so keys and
/// other contents of the same file must not be included with them.
pub(super) fn pem_sections(pem: &[u8], kind: &str) -> Vec<u8> {
    let text = String::from_utf8_lossy(pem);
    let mut kept = String::new();
    let mut is_inside = false;
    for line in text.lines() {
        // In a concatenation of files, any section can begin with a byte order mark.
        let line = line.trim_start_matches('\u{feff}').trim_end();
        let label = |prefix: &str| line.strip_prefix(prefix)?.strip_suffix("-----");
        if label("-----BEGIN ").is_some_and(|label| label.ends_with(kind)) {
            is_inside = true;
        }
        if is_inside {
            kept.push_str(line);
            kept.push('\n');
        }
        if label("-----END ").is_some() {
            is_inside = false;
        }
    }
    kept.into_bytes()
}

impl YamlNode {
    /// Converts certificates and keys to the `ssl-*-base64` form, and returns whether anything changed. As in
    /// DM, a byte list takes precedence over base64, and base64 over a path. Paths are only read if `read` is
    /// set.
    pub(super) fn embed_tls(&mut self, read: Option<FileReader<'_>>) -> Result<bool, Error> {
        let mut changed = false;
        for (block, database) in self.entries().into_iter().flatten() {
            if !DATABASE_BLOCKS.contains(&block.as_str()) {
                continue;
            }
            let security = database.entries().into_iter().flatten().find(|(key, _)| key == "security");
            let Some(entries) = security.and_then(|(_, node)| node.entries()) else { continue };
            for key in TLS_FILE_KEYS {
                changed |= embed_tls_entry(entries, key, read).map_err(|e| e.annotate(block.as_str()))?;
            }
        }
        Ok(changed)
    }

    /// Removes each embedded certificate or key whose file path is also set.
    pub(super) fn remove_embedded_tls(&mut self) {
        for entries in self.security_blocks() {
            for key in TLS_FILE_KEYS {
                if tls_file_path(entries, key).is_some() {
                    entries.retain(|(other, _)| *other != format!("{key}-base64"));
                }
            }
        }
    }

    /// Copies missing embedded certificates and keys from `other` if both trees have the same file path for
    /// them.
    pub(super) fn restore_embedded_tls(&mut self, other: &Self) {
        let mut other = other.clone();
        for (entries, stored) in self.security_blocks().into_iter().zip(other.security_blocks()) {
            for key in TLS_FILE_KEYS {
                let text_key = format!("{key}-base64");
                let path = tls_file_path(entries, key);
                let has_same_path = path.is_some() && path == tls_file_path(stored, key);
                let is_missing = find_value(entries, &text_key).is_none();
                if has_same_path
                    && is_missing
                    && let Some(value) = find_value(stored, &text_key)
                {
                    entries.push((text_key, value.clone()));
                }
            }
        }
    }

    /// Returns the entries of the `security` blocks under `target-database` and `from`.
    fn security_blocks(&mut self) -> Vec<&mut Vec<(String, YamlNode)>> {
        let databases =
            self.entries().into_iter().flatten().filter(|(key, _)| DATABASE_BLOCKS.contains(&key.as_str()));
        let entries = databases.filter_map(|(_, node)| node.entries()).flatten();
        entries.filter(|(key, _)| key == "security").filter_map(|(_, node)| node.entries()).collect()
    }
}

/// Returns the file path under `key` in a `security` block, unless it is empty.
fn tls_file_path<'a>(entries: &'a [(String, YamlNode)], key: &str) -> Option<&'a str> {
    match find_value(entries, key) {
        Some(YamlNode::Text(path)) if !path.is_empty() => Some(path),
        _ => None,
    }
}

/// Converts the byte list or the file of `key` to `<key>-base64`. The file is only read if `read` is set and
/// no contents are embedded yet. Returns whether `entries` changed.
fn embed_tls_entry(
    entries: &mut Vec<(String, YamlNode)>,
    key: &str,
    read: Option<FileReader<'_>>,
) -> Result<bool, Error> {
    let bytes_key = format!("{key}-bytes");
    let text_key = format!("{key}-base64");
    let text = |name: &str| match find_value(entries, name) {
        Some(YamlNode::Text(text) | YamlNode::Secret(text)) => Some(text).filter(|text| !text.is_empty()),
        _ => None,
    };

    let bytes = match find_value(entries, &bytes_key) {
        None | Some(YamlNode::Null) => Some(Vec::new()),
        Some(YamlNode::List(items)) => items.iter().map(as_byte).collect(),
        Some(_) => None,
    };
    let bytes = bytes.ok_or_else(|| {
        Code::TlsInvalid
            .error(format!("`{bytes_key}` is not a list of bytes"))
            .with_workaround(format!("Remove `{bytes_key}`, and set `{key}` to the path of a PEM file."))
    })?;

    let kind = pem_kind(key);
    let (sections, raw_bytes) = match (text(key), read) {
        _ if !bytes.is_empty() => (pem_sections(&bytes, kind), bytes),
        (Some(path), Some(read)) if text(&text_key).is_none() => {
            // The user may have entered the private key itself instead of a path.
            let name = if path.contains('\n') { "the configured file" } else { path };
            let bytes = read(Path::new(path)).map_err(|e| unreadable_file_error(key, name).with_cause(e))?;
            let sections = pem_sections(&bytes, kind);
            if sections.is_empty() {
                return Err(
                    Code::TlsInvalid.error(format!("`{key}`: {name} contains no {kind} in PEM format"))
                );
            }
            (sections, Vec::new())
        }
        _ => return Ok(false),
    };

    entries.retain(|(key, _)| *key != bytes_key && *key != text_key);
    let value = if sections.is_empty() {
        // Validation reports the invalid data later. Treat it as a secret, because it could be a key.
        YamlNode::Secret(STANDARD.encode(raw_bytes))
    } else if key == "ssl-key" {
        YamlNode::Secret(STANDARD.encode(sections))
    } else {
        YamlNode::Text(STANDARD.encode(sections))
    };
    entries.push((text_key, value));
    Ok(true)
}

fn unreadable_file_error(key: &str, name: &str) -> Error {
    Code::TlsInvalid.error(format!("`{key}`: cannot read {name} on this machine")).with_workaround(
        "Run dmctl on the machine that has the files of the `security` block, or copy them to the same \
         path on every master.",
    )
}

fn as_byte(node: &YamlNode) -> Option<u8> {
    match node {
        YamlNode::Unsigned(n) => u8::try_from(*n).ok(),
        YamlNode::Signed(n) => u8::try_from(*n).ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_marks_hide_no_certificate() {
        let section = "-----BEGIN CERTIFICATE-----\nAA==\n-----END CERTIFICATE-----\n";
        let file = format!("\u{feff}{section}").repeat(2);
        assert_eq!(pem_sections(file.as_bytes(), "CERTIFICATE"), section.repeat(2).as_bytes());
    }
}
