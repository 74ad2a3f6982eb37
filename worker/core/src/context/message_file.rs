//! Files that a worker can do without: a checksum, followed by an encoded message.
use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::Path,
};

use prost::Message;
use xxhash_rust::xxh3::xxh3_64;

/// Returns `None` if the file does not exist.
pub(super) fn read_file<M: Message + Default>(path: &Path) -> io::Result<Option<M>> {
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        bytes => bytes?,
    };
    match bytes.split_first_chunk() {
        Some((checksum, message)) if u64::from_le_bytes(*checksum) == xxh3_64(message) => {
            M::decode(message).map(Some).map_err(io::Error::other)
        }
        _ => Err(io::Error::other("the checksum does not match")),
    }
}

/// Writes the file in place. The write need not be atomic: a crash leaves a wrong checksum, and the reader ignores such
/// a file.
pub(super) fn write_file(path: &Path, message: &impl Message) -> io::Result<()> {
    let message = message.encode_to_vec();
    let mut file = File::create(path)?;
    file.write_all(&xxh3_64(&message).to_le_bytes())?;
    file.write_all(&message)?;
    file.sync_all()
}
