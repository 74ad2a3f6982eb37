//! dm-master: parse, load the configuration, start logging, run.
use std::{process::ExitCode, time::Duration};

use clap::CommandFactory;
use dm_consensus::EXIT_FATAL;
use dm_master::{
    options::{Action, Options},
    recover::{RecoverError, recover},
    server::Server,
    settings::Settings,
};
use dm_process::{Port, Protection, announce_data};
use dm_proto::config::{MasterConfig, MasterFile};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

/// Exit code for a wrong command line or file, as clap has it.
const EXIT_USAGE: u8 = 2;
/// A stop that was asked for takes no longer than this, whatever hangs.
const LAST_RESORT: Duration = Duration::from_secs(20);

fn main() -> ExitCode {
    let options = Options::of(std::env::args_os());
    if let Some(action) = options.action {
        return act(action);
    }
    if options.print_sample_config {
        print!("{}", MasterFile::SAMPLE);
        return ExitCode::SUCCESS;
    }
    let print = options.print_config;
    let config = match options.flags.load() {
        Ok(config) => config,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::from(EXIT_USAGE);
        }
    };
    if options.check_config {
        return check(&config);
    }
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
    if !config.without_effect.is_empty() {
        warn!(settings = ?config.without_effect, "these settings of DM change nothing here");
    }
    if config.data_dir_is_empty {
        dm_process::warn_of_empty_data_dir(&config.data_dir);
    }
    let settings = match Settings::from_config(&config) {
        Ok(settings) => settings,
        Err(error) => {
            error!(%error, "dm-master does not start");
            eprintln!("{error}");
            return ExitCode::from(EXIT_USAGE);
        }
    };
    // After the files were read: what was given as the name of one may be a secret.
    info!(version = env!("CARGO_PKG_VERSION"), ?config, "dm-master starts");
    dm_process::raise_open_files_limit();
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
    let protection = Protection { tls: config.tls.is_some(), join_token: config.join_token.as_ref() };
    runtime.block_on(announce(&settings, protection));
    let code = runtime.block_on(run(settings, stop));
    // Threads that hang on a dead disk must not keep the process; what was done in order has been waited for.
    runtime.shutdown_background();
    code
}

fn act(action: Action) -> ExitCode {
    let recovered = match action {
        Action::Manual(manual) => {
            return manual.write(Options::command()).map_or_else(|e| failed(&e), |()| ExitCode::SUCCESS);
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
        Err(error) => failed(&error),
    }
}

/// Reads what a start reads, but for the data directory: another process may have that.
fn check(config: &MasterConfig) -> ExitCode {
    match Settings::from_config(config) {
        Ok(settings) => {
            println!("the configuration of dm-master {} can be used", settings.name);
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(EXIT_USAGE)
        }
    }
}

/// Before the server starts, which may wait long for other masters with its ports open.
async fn announce(settings: &Settings, protection: Protection<'_>) {
    announce_data(&settings.data_dir);
    let client = Port {
        key: "master-addr",
        serves: "dmctl, workers and HTTP",
        risk: "can change every task, act as a worker, and is then sent the passwords of the databases",
        address: &settings.listen,
        advertised: &settings.advertise,
    };
    let peer = Port {
        key: "peer-urls",
        serves: "other masters",
        risk: "can act as a master, and is then sent all sources and tasks",
        address: &settings.consensus.peer_listen,
        advertised: &settings.consensus.advertise_peer,
    };
    client.announce(protection).await;
    peer.announce(protection).await;
    info!(url = %format!("{}://{}/dashboard/", settings.security.scheme(), settings.advertise), "web page");
}

/// Libraries are heard from `warn` on.
fn log_filter(level: &str) -> String {
    match level {
        "error" => "error".to_owned(),
        _ => format!(
            "warn,dm_master={level},dm_consensus={level},dm_state={level},dm_net={level},dm_process={level}"
        ),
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
