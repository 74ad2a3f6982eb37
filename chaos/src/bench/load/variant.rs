//! The settings with which raft-dm's load is measured, besides the defaults.
use anyhow::Result;
use dm_tests::{Database, Flavor, Server, SourceFile, TARGET_USER, TaskFile};

/// One change to the default settings of the task or of the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Variant {
    #[value(skip)]
    Plain,
    /// Converts the tables to utf8mb4.
    #[value(skip)]
    Converting,
    /// The target refuses LOAD DATA LOCAL, so the load sends INSERTs.
    NoLocalInfile,
    /// Both servers have `compress: true`.
    Compress,
    /// The task has `no-target-binlog: true`.
    NoTargetBinlog,
    /// As `no-target-binlog`, and the target's redo log is disabled. Needs MySQL 8.0.21 or later.
    NoRedoLog,
}

impl Variant {
    pub(super) async fn configure_target(self, target: &Database) -> Result<()> {
        if matches!(self, Self::NoTargetBinlog | Self::NoRedoLog) {
            let skip_binlog = match (target.flavor(), target.server()) {
                (Flavor::MariaDb, _) => "BINLOG ADMIN",
                (_, Server::MySql57) => "SUPER",
                _ => "SESSION_VARIABLES_ADMIN",
            };
            target.run(&[&format!("GRANT PROCESS, {skip_binlog} ON *.* TO {TARGET_USER}")]).await?;
        }

        match self {
            Self::NoLocalInfile => target.run(&["SET GLOBAL local_infile = OFF"]).await,
            Self::NoRedoLog => target.run(&["ALTER INSTANCE DISABLE INNODB REDO_LOG"]).await,
            Self::Plain | Self::Converting | Self::Compress | Self::NoTargetBinlog => Ok(()),
        }
    }

    pub(super) fn configure_source(self, source: &mut SourceFile) {
        if self == Self::Compress {
            source.compress();
        }
    }

    pub(super) fn configure_task(self, task: &mut TaskFile) {
        match self {
            Self::Converting => task.extra.push("transform: {charset: utf8mb4}".to_owned()),
            Self::Compress => task.compress(),
            Self::NoTargetBinlog | Self::NoRedoLog => {
                task.instance.push("loader: {no-target-binlog: true}".to_owned());
            }
            Self::Plain | Self::NoLocalInfile => {}
        }
    }
}
