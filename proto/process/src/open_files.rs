//! Raises the open file limit.
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing::{info, warn};

/// Raises the soft open file limit, which shells keep at 1024 for `select`, to the hard limit. Call it before
/// opening a port, because the port's connection limit depends on it.
pub fn raise_open_files_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    match setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        Ok(()) => info!(limit = maximum, "open files"),
        Err(error) => warn!(limit = current, %error, "cannot raise the open file limit"),
    }
}
