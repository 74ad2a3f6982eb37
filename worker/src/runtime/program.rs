//! Runs the command line of dm-worker: loads the configuration, and starts the log and the runtime.
use std::process::ExitCode;

use anyhow::Context;
use clap::CommandFactory;
use dm_net::Security;
use dm_proto::config::WorkerFile;

use super::{
    Args,
    app::{SHUTDOWN_TIMEOUT, run},
    driver_memory::limit_driver_memory,
};

/// Runs dm-worker with the arguments of this process.
pub fn main() -> ExitCode {
    let args = Args::from_command_line(std::env::args_os());
    if args.version {
        println!("Release Version: v{}", env!("CARGO_PKG_VERSION"));
        return ExitCode::SUCCESS;
    }
    match start(args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(error = %format!("{error:#}"), "dm-worker is exiting with an error");
            eprintln!("dm-worker: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Loads the configuration, starts logging and runs the worker until it shuts down. Returns early for flags
/// that only print or check something.
fn start(args: Args) -> anyhow::Result<()> {
    dm_process::exit_with_parent()?;
    if let Some(manual) = &args.manual {
        return Ok(manual.write(Args::command())?);
    }
    if args.print_sample_config {
        print!("{}", WorkerFile::SAMPLE);
        return Ok(());
    }

    let settings = args.settings()?;
    if args.check_config {
        Security::for_node(settings.tls.as_ref())?.with_join_token(settings.join_token.as_ref())?;
        println!("the configuration of dm-worker {} is valid", settings.name);
        return Ok(());
    }
    if args.print_config {
        print!("{}", settings.to_toml()?);
        return Ok(());
    }

    // This may replace the process, so it precedes the log, to which its error is written below.
    let bounded = limit_driver_memory();
    let quiet = "h2=warn,hyper=warn,tower=warn,mysql_async=warn";
    dm_process::start_log(&settings.log, &format!("{},{quiet}", settings.log.level))
        .context("cannot open the log")?;

    if !settings.ignored_keys.is_empty() {
        let text =
            "these DM settings have no effect; `lease-ttl` on the masters replaces the keepalive times";
        tracing::warn!(settings = ?settings.ignored_keys, "{text}");
    }
    if settings.data_dir_is_empty {
        dm_process::warn_of_empty_data_dir(&settings.data_dir);
    }
    if let Err(error) = bounded {
        tracing::warn!(%error, "cannot re-execute dm-worker with MYSQL_ASYNC_BUFFER_SIZE_CAP set; memory usage may be higher");
    }

    dm_process::raise_open_files_limit();
    #[cfg(feature = "test-switches")]
    dm_worker_core::test_switches::install(&settings.name)?;

    let stop = dm_process::stop_on_signal(SHUTDOWN_TIMEOUT, || std::process::exit(1))?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let result = runtime.block_on(run(settings, args, stop));
    // The graceful shutdown is complete. A thread that is blocked on a disk or on DNS must not prevent the
    // exit.
    runtime.shutdown_background();
    result
}
