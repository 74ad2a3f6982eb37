//! Limits the memory of the MySQL driver's buffer pool.
use std::io;

/// The driver pools 128 packet buffers, each of which keeps up to 4 MiB. This environment variable, read
/// once, is the only way to lower that size.
const BUFFER_CAP_VARIABLE: &str = "MYSQL_ASYNC_BUFFER_SIZE_CAP";
/// The driver shrinks a used buffer in place. With any size but 0, each pooled buffer would keep the start of its
/// allocation, the rest would be too small for the next request, and the heap would grow by up to 128 requests.
const BUFFER_CAP_BYTES: &str = "0";

/// Re-executes the program with the driver's buffer limit in its environment, unless the limit is already
/// set. A running process cannot change its environment safely. The process id and the arguments stay the
/// same.
///
/// # Errors
/// Fails if the program cannot be executed. The driver then uses its default limit.
pub(super) fn limit_driver_memory() -> io::Result<()> {
    dm_process::ensure_environment(&[(BUFFER_CAP_VARIABLE, BUFFER_CAP_BYTES)])
}
