//! The entry point of dm-master.

fn main() -> std::process::ExitCode {
    dm_master::main()
}
