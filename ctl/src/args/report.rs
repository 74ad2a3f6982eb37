//! Arguments of `report`, and the flags of `migrate` for its report.

use clap::{Args, ValueEnum};
use std::path::{Path, PathBuf};

/// `report`.
#[derive(Debug, Args)]
pub struct ReportArgs {
    /// Name of the task, or its file
    pub task: String,
    /// File to write, or `-` for standard output. Default: `TASK-report-DATE-TIME.html` in the current directory.
    #[arg(long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Format of the report. Default: markdown if the file ends in `.md`, otherwise html.
    #[arg(long, value_enum)]
    pub format: Option<ReportFormat>,
    /// Replace the file if it exists
    #[arg(long, requires = "file")]
    pub overwrite: bool,
}

/// The flags of `migrate` that concern its report.
#[derive(Debug, Args)]
#[command(next_help_heading = "Report")]
pub struct SavedReportArgs {
    /// File or directory for the report, which is then also saved after a dry run or a failed check; `.md` selects
    /// Markdown. Default: the current directory.
    #[arg(long, value_name = "PATH", conflicts_with = "print_config")]
    pub report: Option<PathBuf>,
    /// Do not save a report on exit
    #[arg(long, conflicts_with = "report")]
    pub no_report: bool,
}

/// The values of `--format`.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum ReportFormat {
    Html,
    Markdown,
}

impl ReportFormat {
    /// Returns the format that the extension of a file suggests.
    pub(crate) fn of_file(path: &Path) -> Self {
        let extension = path.extension().unwrap_or_default();
        if ["md", "markdown"].iter().any(|name| extension.eq_ignore_ascii_case(name)) {
            Self::Markdown
        } else {
            Self::Html
        }
    }
}
