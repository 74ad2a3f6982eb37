//! `migrate`: copies, follows and verifies databases with one command, on a private cluster or on the user's.

mod all_databases;
mod check;
mod check_report;
mod config_files;
mod console;
mod copy;
mod credentials;
mod follow;
mod login_file;
mod migration;
mod new_passwords;
mod notifications;
mod omissions;
mod option_file;
mod phases;
mod plan;
mod probe;
mod report;
mod script;
mod selection;
mod server;
mod server_move;
mod start;
mod status;
mod switch;
mod tls_options;
mod transform;
mod url;
mod url_options;
mod verify;

use self::console::Console;
use crate::args::{ConnectionArgs, MigrateArgs, OutputFormat, StopWritesMethod};
use crate::connection::{self, ClusterChoice};
use crate::failure::Failure;
use crate::interrupts::Interrupts;
use crate::private_cluster::{DataDir, PrivateCluster, Servers};
use crate::terminal::Tone;
use crate::wording::Wording;
use dm_proto::error::{Code, Error};
use migration::Migration;
use notifications::{Notifications, VerifiedFlag, Watcher};
use plan::Plan;
use serde_json::{Map, Value, json};
use std::io::IsTerminal;

/// The exit code for an error or an interruption. As for `diff`, 1 means that the target differs.
pub(crate) const ERROR_CODE: u8 = 2;

/// Runs the command, and returns the JSON document if `output` requests one. Handles signals itself, because the
/// private cluster has to shut down first.
pub(crate) async fn run_migrate(
    args: MigrateArgs,
    flags: &ConnectionArgs,
    sources: &[String],
    output: Option<OutputFormat>,
) -> Result<String, Failure> {
    if !sources.is_empty() {
        return Err(Code::MigrateArguments
            .error("the first URL names the source, so --source does not apply")
            .into());
    }

    let mut json = (output == Some(OutputFormat::Json)).then(Map::new);
    let console = Console::new(json.is_some() || args.print_config == Some(None), args.timestamps);
    let mut notifications = args.notify.as_deref().map(Notifications::start).transpose()?;
    let outcome =
        Box::pin(run_on_cluster(args, flags, console.clone(), notifications.as_mut(), &mut json)).await;

    console.log_exit(outcome.as_ref().map_or_else(|failure| failure.exit_code(ERROR_CODE), |()| 0));
    if let Some(notifications) = notifications {
        Box::pin(notifications.finish(&outcome)).await;
    }
    let Some(fields) = json else { return outcome.map(|()| String::new()) };

    let (code, error) = match outcome {
        Ok(()) => (0, None),
        Err(Failure::Report { code, error, .. }) => (code, error),
        Err(failure) => (ERROR_CODE, Some(failure.text())),
    };
    let mut document = Map::new();
    document.insert("result".to_owned(), json!(code == 0));
    document.insert("msg".to_owned(), json!(error.clone().unwrap_or_default()));
    document.extend(fields);
    let stdout = format!("{:#}\n", Value::Object(document));
    if code == 0 { Ok(stdout) } else { Err(Failure::Report { code, stdout, error }) }
}

async fn run_on_cluster(
    args: MigrateArgs,
    flags: &ConnectionArgs,
    console: Console,
    mut notifications: Option<&mut Notifications>,
    json: &mut Option<Map<String, Value>>,
) -> Result<(), Failure> {
    let mut plan = Plan::new(args)?;
    if let Some(notifications) = &mut notifications {
        notifications.task.clone_from(&plan.task);
    }

    let choice = ClusterChoice::new(flags)?;
    check_switch_flags(&plan.args, &choice)?;
    if matches!(choice, ClusterChoice::Masters) && !plan.credentials().is_empty() {
        let error = Code::MigrateArguments.error("a password command applies only to a private worker");
        let advice =
            "Define a credential on the cluster's workers, and name it in a source file and a task file.";
        return Err(error.with_workaround(advice).into());
    }
    // A user of the mysql client may expect these flags to protect the connections to the databases, so they are
    // rejected instead of ignored when there are no masters for them to apply to.
    if !matches!(choice, ClusterChoice::Masters) && (flags.ssl_ca.is_some() || flags.ssl_cert.is_some()) {
        let error = Code::MigrateArguments
            .error("--ssl-ca and --ssl-cert apply to the masters, not to the databases");
        return Err(error.with_workaround("Append `?ssl-ca=FILE` to the URL of the server.").into());
    }

    // Without a directory, `--print-config` writes the files to standard output, and omits their passwords.
    let prints_files = plan.args.print_config == Some(None);
    let prepare = async {
        if !prints_files {
            plan.source.prompt_for_password().await?;
            plan.target.prompt_for_password().await?;
        }

        let cluster = start_private_cluster(&plan, choice).await?;
        let masters = match &cluster {
            Some(cluster) => cluster.directory().connect().await?,
            None => connection::connect_to_masters(flags, None).await?,
        };
        Ok::<_, Failure>((cluster, masters))
    };

    // The signals are caught before a prompt disables the echo. A handler cannot be removed, so this covers the start too.
    let interrupts = Interrupts::default();
    let (cluster, masters) = tokio::select! {
        biased;
        _ = interrupts.wait_for_exit_signal() => return Err(Failure::message("interrupted by a signal")),
        prepared = Box::pin(prepare) => prepared?,
    };

    let output = if json.is_some() { OutputFormat::Json } else { OutputFormat::Table };
    let mut migration = Migration {
        context: connection::new_context(masters, flags, Some(output), interrupts)?,
        console,
        data_dir: cluster.as_ref().map(|cluster| cluster.directory().path().to_owned()),
        plan,
        json: json.take(),
        has_succeeded: false,
        has_verified: VerifiedFlag::default(),
        shown_findings: Default::default(),
        stalled_since: None,
        informed_leader: None,
        shown_warnings: Default::default(),
        omissions: Default::default(),
    };
    migration.context.wording = if cluster.is_some() && migration.plan.ends_by_itself() {
        Wording::FlagsWithoutCluster
    } else {
        Wording::Flags
    };
    migration.record("task", json!(migration.plan.task));

    let watcher = notifications
        .map(|notifications| notifications.watcher(&migration.context, migration.has_verified.clone()));
    let outcome = match cluster {
        Some(cluster) => run_privately(&mut migration, cluster, watcher).await,
        None => {
            let outcome = watched(watcher, Box::pin(run_until_signal(&mut migration))).await;
            migration.save_report().await;
            outcome
        }
    };

    if migration.context.wording == Wording::FlagsWithoutCluster
        && (outcome.is_err() || migration.plan.args.switch.cutover)
    {
        migration.print_access_after_exit();
    }
    *json = migration.json;
    outcome.map_err(|failure| failure.reworded(migration.context.wording))
}

/// Rejects a cutover that could only fail after the copy.
fn check_switch_flags(args: &MigrateArgs, choice: &ClusterChoice) -> Result<(), Error> {
    let switch = &args.switch;
    let is_private = !matches!(choice, ClusterChoice::Masters);
    let rejected = |message: &str, advice: &'static str| {
        Err(Code::MigrateArguments.error(message).with_workaround(advice))
    };
    let starts = !args.dry_run && args.print_config.is_none();

    if starts && switch.cutover && !switch.yes && !std::io::stdin().is_terminal() {
        return rejected("there is no terminal on which to confirm --cutover", "Add --yes.");
    }
    match (&switch.cutover_hook, switch.stop_writes) {
        (Some(_), _) if !is_private => rejected(
            "--cutover-hook applies only to a private worker",
            "Set `cutover-hook` on the cluster's workers.",
        ),
        (Some(hook), _) if rustix::fs::access(hook, rustix::fs::Access::EXEC_OK).is_err() => rejected(
            &format!("the cutover hook {} is not executable", hook.display()),
            "Correct --cutover-hook.",
        ),
        (None, StopWritesMethod::Hook) if is_private => {
            rejected("--stop-writes hook has no hook", "Add --cutover-hook.")
        }
        _ => Ok(()),
    }
}

async fn start_private_cluster(plan: &Plan, choice: ClusterChoice) -> Result<Option<PrivateCluster>, Error> {
    let directory = match choice {
        ClusterChoice::Masters => return Ok(None),
        // A run that changes nothing gets a temporary directory. The migration's own directory may be in use, and
        // starting its cluster would resume the task.
        _ if plan.args.dry_run || plan.args.print_config.is_some() => DataDir::temporary()?,
        ClusterChoice::Private(path) => DataDir::new(&path)?,
        ClusterChoice::Unspecified => DataDir::default_for(&plan.identity())?,
    };

    let hook = plan.args.switch.cutover_hook.as_deref();
    let cluster = PrivateCluster::start(
        directory,
        &plan.identity(),
        hook,
        plan.credentials(),
        Servers::MasterAndWorker,
    )
    .await?;
    Ok(Some(cluster))
}

/// Runs the migration, and then stops the private cluster at a safe moment.
async fn run_privately(
    migration: &mut Migration,
    mut cluster: PrivateCluster,
    watcher: Option<Watcher<'_>>,
) -> Result<(), Failure> {
    let work = async {
        let outcome = run_until_signal(migration).await;
        let interrupts = Interrupts::default();
        let settled = tokio::select! {
            settled = Box::pin(migration.settle_switch()) => settled,
            _ = interrupts.wait_for_exit_signal() => Err(Failure::message("interrupted again")),
        };
        settled.map_err(|failure| {
            let message =
                format!("a switch of task {} may be unfinished, with both sides closed", migration.plan.task);
            let advice = "Run the same command again now. It completes or undoes the switch.";
            Code::MigrationStopped.error(message).with_cause(failure.text()).with_workaround(advice)
        })?;
        migration.save_report().await;
        outcome
    };

    let outcome = tokio::select! {
        outcome = watched(watcher, Box::pin(work)) => outcome,
        error = cluster.supervise() => Err(error.into()),
    };
    cluster.stop().await;
    outcome
}

/// Runs `work`, and meanwhile the `watcher` of `--notify`, if there is one.
async fn watched<T>(watcher: Option<Watcher<'_>>, work: impl Future<Output = T>) -> T {
    match watcher {
        Some(watcher) => Box::pin(watcher.watch_during(work)).await,
        None => work.await,
    }
}

async fn run_until_signal(migration: &mut Migration) -> Result<(), Failure> {
    let interrupts = migration.context.interrupts.clone();
    tokio::select! {
        outcome = Box::pin(migration.run()) => return outcome,
        _ = interrupts.wait_for_exit_signal() => {}
    }

    let text = match migration.data_dir {
        Some(_) => "Nothing is replicated until you run the same command again.",
        None => "A task that has started continues in the cluster. The same command attaches to it.",
    };
    migration.console.print_rendered("");
    migration.console.entry(Tone::Strong, "Stopping", text);
    if migration.has_succeeded {
        return Ok(());
    }
    let error = migration.json.is_some().then(|| "interrupted by a signal".to_owned());
    Err(Failure::Report { code: ERROR_CODE, stdout: String::new(), error })
}
