//! The limit of open files.
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing::{info, warn};

/// Raises the soft limit, which shells keep at 1024 for programs that use `select`, to the hard one. Call it before a port is opened: the
/// limit decides how many connections that takes.
pub fn raise_open_files_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    match setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        Ok(()) => info!(limit = maximum, "open files"),
        Err(error) => warn!(limit = current, %error, "the limit of open files can't be raised"),
    }
}
