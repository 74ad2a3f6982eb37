//! The entry point of dmctl.

fn main() -> std::process::ExitCode {
    dmctl::main()
}
