//! Reads the files that are named on the command line.

use crate::failure::Failure;
use dm_proto::config::{TaskConfig, with_tls_files};

/// Returns the task name from the file if the argument `word` ends in `.yaml` or `.yml` and is the path of a
/// valid task file. Otherwise returns `word` itself.
pub(crate) fn resolve_task_name(word: String) -> String {
    if !word.ends_with(".yaml") && !word.ends_with(".yml") {
        return word;
    }
    let text = read_file(&word).ok();
    text.and_then(|text| TaskConfig::check_yaml(&text).ok().flatten()).unwrap_or(word)
}

/// Reads a source or task file and embeds the certificate files that it names, because they may exist only on
/// this machine. If one of them is unreadable, returns the file unchanged, and the master tries to read them.
pub(crate) fn read_config(path: &str) -> Result<String, Failure> {
    let text = read_file(path)?;
    Ok(with_tls_files(&text).unwrap_or(text))
}

/// Returns whether a file is known not to exist. If access is denied, reading the file reports that.
pub(crate) fn is_absent(path: &std::path::Path) -> bool {
    matches!(path.try_exists(), Ok(false))
}

/// Reads a text file in UTF-8 or UTF-16.
pub(crate) fn read_file(path: &str) -> Result<String, Failure> {
    let bytes = std::fs::read(path).map_err(|error| Failure::message(format!("open {path}: {error}")))?;
    decode_text(bytes).map_err(|reason| Failure::message(format!("cannot read {path}: {reason}")))
}

/// Decodes a file whose comments may have another encoding. Invalid bytes become U+FFFD.
pub(crate) fn decode_lossily(bytes: &[u8]) -> String {
    decode_text(bytes.to_vec())
        .unwrap_or_else(|_| String::from_utf8_lossy(bytes).trim_start_matches('\u{feff}').to_owned())
}

/// Decodes UTF-8, or the UTF-16 that Windows editors and shells write, and removes a byte order mark.
fn decode_text(bytes: Vec<u8>) -> Result<String, String> {
    // Without a byte order mark, assume that the first character is ASCII.
    let text = match bytes.as_slice() {
        [0xff, 0xfe, ..] | [1..=0xff, 0, ..] => decode_utf16(&bytes, u16::from_le_bytes)?,
        [0xfe, 0xff, ..] | [0, 1..=0xff, ..] => decode_utf16(&bytes, u16::from_be_bytes)?,
        _ => String::from_utf8(bytes).map_err(|error| {
            let before = error.as_bytes().get(..error.utf8_error().valid_up_to()).unwrap_or_default();
            let line = 1 + before.iter().filter(|byte| **byte == b'\n').count();
            format!("line {line} is not valid UTF-8: save the file as UTF-8")
        })?,
    };
    Ok(text.strip_prefix('\u{feff}').unwrap_or(&text).to_owned())
}

fn decode_utf16(bytes: &[u8], from_pair: fn([u8; 2]) -> u16) -> Result<String, String> {
    let (pairs, odd_byte) = bytes.as_chunks::<2>();
    let units: Vec<u16> = pairs.iter().copied().map(from_pair).collect();
    match String::from_utf16(&units) {
        Ok(text) if odd_byte.is_empty() => Ok(text),
        _ => Err("the file is not valid UTF-16: save it as UTF-8".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::decode_text;

    #[test]
    fn decodes_windows_encodings() {
        let written = "name: größe\n";
        let le: Vec<u8> = written.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let be: Vec<u8> = written.encode_utf16().flat_map(u16::to_be_bytes).collect();
        let marked = |mark: &[u8], rest: &[u8]| [mark, rest].concat();
        for bytes in [
            written.into(),
            marked(&[0xef, 0xbb, 0xbf], written.as_bytes()),
            marked(&[0xff, 0xfe], &le),
            marked(&[0xfe, 0xff], &be),
            le.clone(),
            be,
        ] {
            assert_eq!(decode_text(bytes).unwrap(), written);
        }
        assert!(
            decode_text(b"a: 1\nb: gr\xf6\xdfe".to_vec()).unwrap_err().contains("line 2 is not valid UTF-8")
        );
        assert!(decode_text(le[..5].to_vec()).is_err());
        assert_eq!(decode_text(Vec::new()).unwrap(), "");
    }
}
