//! Runs the user's notification program, once for each event and without delaying the caller.
use std::{
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use chrono::Utc;
use rustix::{
    fs::{Access, access},
    process::{Pid, Signal, kill_process_group},
};
use tokio::{io::AsyncWriteExt, process::Command, sync::mpsc, task::JoinSet, time::timeout};

use super::event::Event;

/// The variables with database passwords, which the program must not inherit.
const PASSWORD_VARIABLES: [&str; 3] = ["DM_SOURCE_PASSWORD", "DM_TARGET_PASSWORD", "MYSQL_PWD"];

/// The program is killed after this time.
const RUN_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the last event of a process waits for earlier events.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(5);
/// An event has a few names of limited length, so this also bounds the queue's bytes.
const MAX_QUEUED_EVENTS: usize = 1000;

/// A program that existed and was executable when it was named.
#[derive(Clone, Debug)]
pub struct NotifyProgram(PathBuf);

impl NotifyProgram {
    /// Checks the file at `path`, so that a typing error shows at the start and not at night.
    pub fn locate(path: &Path) -> io::Result<Self> {
        if !path.metadata()?.is_file() {
            return Err(io::Error::other("it is not a file"));
        }
        access(path, Access::EXEC_OK)?;
        std::path::absolute(path).map(Self)
    }

    async fn run(&self, message: &Message) -> io::Result<()> {
        let mut command = Command::new(&self.0);
        // Standard output may be reserved for a JSON document. With its own group, the program survives a Ctrl-C.
        command.arg(message.event).stdin(Stdio::piped()).stdout(Stdio::null()).process_group(0);
        for variable in PASSWORD_VARIABLES {
            command.env_remove(variable);
        }
        let mut child = command.spawn()?;
        let mut group = RunningGroup(child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)));

        let exit = async {
            if let Some(mut input) = child.stdin.take()
                && let Err(error) = input.write_all(message.line.as_bytes()).await
                // The program need not read its input.
                && error.kind() != ErrorKind::BrokenPipe
            {
                return Err(error);
            }
            child.wait().await
        };
        let status = timeout(RUN_TIMEOUT, exit)
            .await
            .map_err(|_| io::Error::other(format!("the program was killed after {RUN_TIMEOUT:?}")))??;
        group.0 = None;

        if status.success() {
            Ok(())
        } else {
            Err(io::Error::other(format!("the program has failed, {status}")))
        }
    }
}

/// Kills a program that has not exited, together with its children.
struct RunningGroup(Option<Pid>);

impl Drop for RunningGroup {
    fn drop(&mut self) {
        if let Some(leader) = self.0 {
            // This fails only if the group has just ended by itself.
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

struct Message {
    event: &'static str,
    line: String,
}

/// Delivers events in their order. An event that fails is reported and not repeated. Dropping the notifier kills a
/// running program.
pub struct Notifier {
    program: NotifyProgram,
    sender: String,
    queue: mpsc::Sender<Message>,
    delivery: JoinSet<()>,
    report_failure: fn(event: &str, error: &io::Error),
}

impl Notifier {
    /// Starts the task that runs `program`. `sender` names this process in each event.
    pub fn start(program: NotifyProgram, sender: &str, report_failure: fn(&str, &io::Error)) -> Self {
        let (queue, mut queued) = mpsc::channel::<Message>(MAX_QUEUED_EVENTS);
        let mut delivery = JoinSet::new();
        let runner = program.clone();
        delivery.spawn(async move {
            while let Some(message) = queued.recv().await {
                if let Err(error) = runner.run(&message).await {
                    report_failure(message.event, &error);
                }
            }
        });
        Self { program, sender: sender.to_owned(), queue, delivery, report_failure }
    }

    /// Queues an event, and never waits.
    pub fn send(&self, event: &Event) {
        if self.queue.try_send(self.message(event)).is_err() {
            (self.report_failure)(
                event.name(),
                &io::Error::other("too many events are waiting for the program"),
            );
        }
    }

    /// Delivers the last event of the process. It matters most, so it waits only briefly for earlier events.
    pub async fn finish(self, last: &Event) {
        let message = self.message(last);
        let Self { program, queue, mut delivery, report_failure, .. } = self;

        drop(queue);
        if timeout(BACKLOG_TIMEOUT, delivery.join_next()).await.is_err() {
            delivery.shutdown().await;
            report_failure("earlier", &io::Error::other("the program was still running at the exit"));
        }

        if let Err(error) = program.run(&message).await {
            report_failure(message.event, &error);
        }
    }

    fn message(&self, event: &Event) -> Message {
        Message { event: event.name(), line: event.to_line(&self.sender, Utc::now()) }
    }
}
