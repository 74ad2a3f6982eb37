//! `snapshot save`: writes the complete state of the cluster to a file.

use super::overview::unsupported_command_error;
use crate::args::SnapshotCommand;
use crate::client::{CallOptions, none_if_unimplemented};
use crate::context::Context;
use crate::failure::Failure;
use crate::table::format_text;
use crate::terminal::Screen;
use dm_proto::pb::SaveSnapshotRequest;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

pub(super) async fn save(context: &mut Context, command: SnapshotCommand) -> Result<String, Failure> {
    let SnapshotCommand::Save { file, local } = command;
    if local && context.masters.has_multiple_addresses() {
        return Err(Failure::message(
            "--local applies to one master: specify only its address with --master-addr",
        ));
    }

    let options = CallOptions { timeout: Some(context.rpc_timeout), ..Default::default() };
    let call = context.masters.call(SaveSnapshotRequest {}, options, async |mut c, r| {
        none_if_unimplemented(if local { c.save_local_snapshot(r).await } else { c.save_snapshot(r).await })
    });
    let response = call.await?.ok_or_else(|| unsupported_command_error("snapshot save"))?;
    if !response.result {
        return Err(Failure::message(response.msg));
    }

    replace_durably(&file, &response.file)
        .map_err(|error| Failure::message(format!("cannot write {}: {error}", file.display())))?;

    let secrets = if response.has_plaintext_passwords {
        "The file contains database passwords in plaintext"
    } else {
        "A restore needs the masters' secret key, if they have one"
    };
    let message = format!(
        "saved cluster {} at index {} to {}. {secrets}",
        response.cluster_id,
        response.index,
        file.display()
    );
    Ok(if context.prints_tables() { format_text(&message, &Screen::detect()) } else { message })
}

/// Writes a file with mode 0600. A failure leaves the previous backup intact.
fn replace_durably(path: &Path, bytes: &[u8]) -> io::Result<()> {
    // The rename would replace a device or a link such as /dev/stdout.
    if path.symlink_metadata().is_ok_and(|existing| !existing.is_file()) {
        return Err(io::Error::other("the path exists and is not a regular file"));
    }

    let path = std::path::absolute(path)?;
    let directory = path.parent().unwrap_or(&path);
    let mut temporary = tempfile::NamedTempFile::new_in(directory)?;
    temporary.write_all(bytes)?;
    temporary.as_file().sync_all()?;
    temporary.persist(&path)?;
    File::open(directory)?.sync_all()
}
