//! Further names in the certificates of all hosts, such as that of a load balancer.

use dm_proto::error::{Code, Error};

use super::directory::Directory;
use super::is_host;

/// Lists one name on each line. Later commands read it, so that new and renewed certificates have the names too.
const NAMES_FILE: &str = "tls-san.txt";

/// Returns the names that the directory records.
pub(super) fn read(directory: &Directory) -> Result<Vec<String>, Error> {
    if !directory.has(NAMES_FILE) {
        return Ok(Vec::new());
    }

    let names: Vec<_> = directory.read(NAMES_FILE)?.split_whitespace().map(str::to_owned).collect();
    for name in &names {
        check(name).map_err(|error| error.annotate(directory.path(NAMES_FILE).display().to_string()))?;
    }
    Ok(names)
}

/// Records those of `new_names` that the directory lacks.
pub(super) fn add(directory: &mut Directory, new_names: &[String]) -> Result<(), Error> {
    let mut names = read(directory)?;
    for name in new_names {
        check(name)?;
        if !names.contains(name) {
            names.push(name.clone());
            directory.write(NAMES_FILE, names.join("\n") + "\n");
        }
    }
    Ok(())
}

fn check(name: &str) -> Result<(), Error> {
    if is_host(name.strip_prefix("*.").unwrap_or(name)) {
        return Ok(());
    }
    let error = Code::ClusterFiles.error(format!("`{name}` cannot be a name in a certificate"));
    Err(error.with_workaround("Use a host name or an IP address, without a scheme, brackets or a port."))
}
