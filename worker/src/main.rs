//! `dm-worker`: parses, loads the configuration, starts logging, runs.
use std::process::ExitCode;

use anyhow::Context;
use clap::CommandFactory;
use dm_net::Security;
use dm_proto::config::WorkerFile;
use dm_worker::runtime::{Args, LAST_RESORT, bound_driver_memory, run};

fn main() -> ExitCode {
    let args = Args::of(std::env::args_os());
    if args.version {
        println!("Release Version: v{}", env!("CARGO_PKG_VERSION"));
        return ExitCode::SUCCESS;
    }
    match start(&args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(error = %format!("{error:#}"), "dm-worker ends");
            eprintln!("dm-worker: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn start(args: &Args) -> anyhow::Result<()> {
    if let Some(manual) = &args.manual {
        return Ok(manual.write(Args::command())?);
    }
    if args.print_sample_config {
        print!("{}", WorkerFile::SAMPLE);
        return Ok(());
    }
    let settings = args.settings()?;
    if args.check_config {
        Security::of_node(settings.tls.as_ref())?.with_join_token(settings.join_token.as_ref())?;
        println!("the configuration of dm-worker {} can be used", settings.name);
        return Ok(());
    }
    if args.print_config {
        print!("{}", settings.to_toml()?);
        return Ok(());
    }
    let bounded = bound_driver_memory();
    let quiet = "h2=warn,hyper=warn,tower=warn,mysql_async=warn";
    dm_process::start_log(&settings.log, &format!("{},{quiet}", settings.log.level))
        .context("the log can't be written")?;
    if !settings.without_effect.is_empty() {
        let text = "these settings of DM change nothing here: `lease-ttl` of the masters decides";
        tracing::warn!(settings = ?settings.without_effect, "{text}");
    }
    if settings.data_dir_is_empty {
        dm_process::warn_of_empty_data_dir(&settings.data_dir);
    }
    if let Err(error) = bounded {
        tracing::warn!(%error, "this program can't be started again with MYSQL_ASYNC_BUFFER_SIZE_CAP set: it may take more memory");
    }
    dm_process::raise_open_files_limit();
    #[cfg(feature = "test-switches")]
    dm_worker::test_switches::install(&settings.name)?;
    let stop = dm_process::stop_on_signal(LAST_RESORT, || std::process::exit(1))?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let result = runtime.block_on(run(settings, stop));
    // A thread that hangs, on a disk or on a name server, must not keep the process: what has to be waited for has been.
    runtime.shutdown_background();
    result
}
