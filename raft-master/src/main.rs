//! dm-master: parse, load the configuration, start logging, run.
use std::{process::ExitCode, time::Duration};

use dm_consensus::EXIT_FATAL;
use dm_master::{
    options::{Action, Options},
    recover::{RecoverError, recover},
    server::Server,
    settings::Settings,
};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

/// Exit code for a wrong command line or file, as clap has it.
const EXIT_USAGE: u8 = 2;
/// A stop that was asked for takes no longer than this, whatever hangs.
const LAST_RESORT: Duration = Duration::from_secs(20);

fn main() -> ExitCode {
    let options = Options::of(std::env::args_os());
    if let Some(Action::Recover { from, force_new_cluster, flags }) = options.action {
        let recovered = match force_new_cluster {
            true => flags.load().map_err(RecoverError::from).and_then(|config| recover(&from, Some(&config))),
            false => recover(&from, None),
        };
        return match recovered {
            Ok(text) => {
                print!("{text}");
                ExitCode::SUCCESS
            }
            Err(error) => failed(&error),
        };
    }
    let print = options.print_config;
    let config = match options.flags.load() {
        Ok(config) => config,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::from(EXIT_USAGE);
        }
    };
    if print {
        return match config.to_toml() {
            Ok(text) => {
                print!("{text}");
                ExitCode::SUCCESS
            }
            Err(error) => failed(&error),
        };
    }
    if let Err(error) = dm_process::start_log(&config.log, &log_filter(&config.log.level)) {
        eprintln!("the log can't be written: {error}");
        return ExitCode::from(EXIT_USAGE);
    }
    info!(version = env!("CARGO_PKG_VERSION"), ?config, "dm-master starts");
    if !config.without_effect.is_empty() {
        warn!(settings = ?config.without_effect, "these settings of DM change nothing here");
    }
    let settings = match Settings::from_config(&config) {
        Ok(settings) => settings,
        Err(error) => {
            error!(%error, "dm-master does not start");
            eprintln!("{error}");
            return ExitCode::from(EXIT_USAGE);
        }
    };
    #[cfg(feature = "test-switches")]
    let settings = match dm_master::test_switches::install(settings) {
        Ok(settings) => settings,
        Err(error) => return failed(error.as_ref()),
    };
    let stop = match dm_process::stop_on_signal(LAST_RESORT, || std::process::exit(EXIT_FATAL.into())) {
        Ok(stop) => stop,
        Err(error) => return failed(&error),
    };
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return failed(&error),
    };
    let code = runtime.block_on(run(settings, stop));
    // Threads that hang on a dead disk must not keep the process; what was done in order has been waited for.
    runtime.shutdown_background();
    code
}

/// Libraries are heard from `warn` on.
fn log_filter(level: &str) -> String {
    match level {
        "error" => "error".to_owned(),
        _ => format!("warn,dm_master={level},dm_consensus={level},dm_state={level},dm_net={level}"),
    }
}

async fn run(settings: Settings, stop: CancellationToken) -> ExitCode {
    match Server::start(settings).await {
        Ok(server) => match server.run(stop.cancelled_owned()).await {
            Ok(()) => ExitCode::SUCCESS,
            Err(fatal) => {
                eprintln!("{fatal}");
                ExitCode::from(fatal.exit_code())
            }
        },
        Err(error) => {
            error!(%error, "dm-master does not start");
            eprintln!("{error}");
            ExitCode::from(error.exit_code())
        }
    }
}

fn failed(error: &dyn std::error::Error) -> ExitCode {
    eprintln!("{error}");
    ExitCode::FAILURE
}
