//! The entry point of dm-worker.

fn main() -> std::process::ExitCode {
    dm_worker::main()
}
