//! Runs the command line of dm-master: loads the configuration, and starts the log and the runtime.
use std::{process::ExitCode, time::Duration};

use clap::CommandFactory;
use dm_consensus::EXIT_FATAL;
use dm_process::{Port, Protection, log_data_dir};
use dm_proto::config::{MasterConfig, MasterFile};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use crate::{
    options::{Action, Flags, Options},
    recover::{RecoverError, recover},
    server::Server,
    settings::Settings,
};

/// The exit code for an invalid command line or configuration. clap uses the same code.
const EXIT_USAGE: u8 = 2;
/// The process exits this long after a stop signal even if the shutdown hangs.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);

/// By default, glibc keeps the freed memory of large requests, once for each thread. The budget for requests holds only if
/// that memory is reused or returned.
const ALLOCATOR_SETTINGS: [(&str, &str); 2] =
    [("MALLOC_ARENA_MAX", "1"), ("MALLOC_MMAP_THRESHOLD_", "262144")];

/// Runs dm-master with the arguments of this process.
pub fn main() -> ExitCode {
    if let Err(error) = dm_process::exit_with_parent() {
        return report_failure(&error);
    }

    let options = Options::from_args(std::env::args_os());
    if let Some(action) = options.action {
        return run_subcommand(action);
    }
    if options.print_sample_config {
        print!("{}", MasterFile::SAMPLE);
        return ExitCode::SUCCESS;
    }

    // This replaces the process, so it precedes reading the configuration, which may come from a pipe.
    if let Err(error) = dm_process::ensure_environment(&ALLOCATOR_SETTINGS) {
        eprintln!(
            "cannot re-execute dm-master with MALLOC_ARENA_MAX set, so memory usage may be higher: {error}"
        );
    }

    let print_config = options.print_config;
    let config = match options.flags.clone().load() {
        Ok(config) => config,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::from(EXIT_USAGE);
        }
    };
    if options.check_config {
        return check_config(&config);
    }
    if print_config {
        return match config.to_toml() {
            Ok(text) => {
                print!("{text}");
                ExitCode::SUCCESS
            }
            Err(error) => report_failure(&error),
        };
    }

    run_server(&config, options.flags)
}

/// Starts the log and the runtime, and serves until the process is stopped. `config` was loaded from `flags`.
fn run_server(config: &MasterConfig, flags: Flags) -> ExitCode {
    if let Err(error) = dm_process::start_log(&config.log, &log_filter(&config.log.level)) {
        eprintln!("cannot open the log: {error}");
        return ExitCode::from(EXIT_USAGE);
    }
    if !config.ignored_keys.is_empty() {
        warn!(settings = ?config.ignored_keys, "these DM settings are ignored");
    }
    if config.data_dir_is_empty {
        dm_process::warn_of_empty_data_dir(&config.data_dir);
    }

    let settings = match Settings::from_config(config) {
        Ok(settings) => settings,
        Err(error) => {
            error!(%error, "cannot start dm-master");
            eprintln!("{error}");
            return ExitCode::from(EXIT_USAGE);
        }
    };
    let file = flags.config.clone();
    settings.security.reload_grants_from(file.as_deref(), move || Ok(flags.clone().load()?.tls));
    // Log the configuration only after its files were read, because an invalid file name may be a pasted
    // secret.
    info!(version = env!("CARGO_PKG_VERSION"), ?config, "starting dm-master");
    dm_process::raise_open_files_limit();

    #[cfg(feature = "test-switches")]
    let settings = match crate::test_switches::install(settings) {
        Ok(settings) => settings,
        Err(error) => return report_failure(error.as_ref()),
    };
    let stop = match dm_process::stop_on_signal(SHUTDOWN_TIMEOUT, || std::process::exit(EXIT_FATAL.into())) {
        Ok(stop) => stop,
        Err(error) => return report_failure(&error),
    };
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return report_failure(&error),
    };

    let protection = Protection { tls: config.tls.is_some(), join_token: config.join_token.as_ref() };
    runtime.block_on(log_endpoints(&settings, protection));
    let code = runtime.block_on(run(settings, stop));
    // Threads that hang on a failed disk must not keep the process alive. The graceful shutdown is already
    // complete.
    runtime.shutdown_background();
    code
}

fn run_subcommand(action: Action) -> ExitCode {
    let recovered = match action {
        Action::Manual(manual) => {
            return manual
                .write(Options::command())
                .map_or_else(|e| report_failure(&e), |()| ExitCode::SUCCESS);
        }
        Action::Recover { from, force_new_cluster: true, flags } => {
            flags.load().map_err(RecoverError::from).and_then(|config| recover(&from, Some(&config)))
        }
        Action::Recover { from, .. } => recover(&from, None),
    };

    match recovered {
        Ok(text) => {
            print!("{text}");
            ExitCode::SUCCESS
        }
        Err(error) => report_failure(&error),
    }
}

/// Implements `--check-config`. Reads the same files as a start, except the data directory, which another
/// process may be using.
fn check_config(config: &MasterConfig) -> ExitCode {
    match Settings::from_config(config) {
        Ok(settings) => {
            println!("the configuration of dm-master {} is valid", settings.name);
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(EXIT_USAGE)
        }
    }
}

/// Logs the data directory and the ports, with warnings for unprotected ports. This precedes the start of the
/// server, which can wait a long time for other masters with its ports open.
async fn log_endpoints(settings: &Settings, protection: Protection<'_>) {
    log_data_dir(&settings.data_dir);
    let client = Port {
        key: "master-addr",
        serves: "dmctl, workers and HTTP",
        risk: "can change any task, or register as a worker and receive the database passwords",
        address: &settings.listen,
        advertised: &settings.advertise,
    };
    let peer = Port {
        key: "peer-urls",
        serves: "other masters",
        risk: "can join as a master and receive all source and task configurations",
        address: &settings.consensus.peer_listen,
        advertised: &settings.consensus.advertise_peer,
    };
    client.announce(protection).await;
    peer.announce(protection).await;
    info!(url = %format!("{}://{}/dashboard/", settings.security.scheme(), settings.advertise), "web page");
}

/// Builds the log filter: `level` for this project's crates, and at most warnings from libraries.
///
/// openraft logs every failed request, so it is silenced except at the level `debug`. `dm_consensus` instead logs when
/// a peer begins to fail, and any error that stops the engine.
fn log_filter(level: &str) -> String {
    let engine = if level == "debug" { "warn" } else { "off" };
    match level {
        "error" => "error,openraft=off".to_owned(),
        _ => format!(
            "warn,openraft={engine},dm_master={level},dm_consensus={level},dm_state={level},dm_net={level},dm_process={level}"
        ),
    }
}

/// Starts the server, runs it until `stop` or a fatal error, and returns the exit code.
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
            error!(%error, "cannot start dm-master");
            eprintln!("{error}");
            ExitCode::from(error.exit_code())
        }
    }
}

fn report_failure(error: &dyn std::error::Error) -> ExitCode {
    eprintln!("{error}");
    ExitCode::FAILURE
}
