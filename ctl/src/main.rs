//! The entry point of dmctl.

use std::process::ExitCode;

fn main() -> ExitCode {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("Error: {error}");
            return ExitCode::from(2);
        }
    };
    let code = runtime.block_on(dmctl::run(std::env::args().skip(1).collect()));
    // A runtime thread may still be blocked reading standard input, so do not wait for it.
    runtime.shutdown_background();
    ExitCode::from(code)
}
