//! The options of `dm-chaos bench-diff`.
use crate::bench::Servers;

const DEFAULT_ROWS: u32 = 2_000_000;
const DEFAULT_TABLES: u32 = 2000;
const DEFAULT_REPETITIONS: u32 = 3;
const DEFAULT_METHOD: &str = "auto";

/// A case of the benchmark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Case {
    /// Direct connections to both servers.
    Nearby,
    /// All connections to the target share 100 Mbit/s.
    ThinLink,
    /// A round trip of 30 ms to the target, compared with the same proxy without a delay.
    Distant,
    /// All of `--rows`, compared with a tenth.
    Rows,
    /// All of `--tables`, compared with a tenth.
    Tables,
    /// The worker's memory when every row differs, in one table with half of `--rows`.
    DifferentKeyed,
    /// The same in a table without a key.
    DifferentKeyless,
}

/// The options of `dm-chaos bench-diff`.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// The cases to measure. By default, all are measured.
    #[arg(long, value_delimiter = ',')]
    pub only: Vec<Case>,
    /// The total number of rows in the four tables.
    #[arg(long, default_value_t = DEFAULT_ROWS, value_parser = clap::value_parser!(u32).range(40..))]
    pub rows: u32,
    /// The larger number of tables in the case `tables`.
    #[arg(long, default_value_t = DEFAULT_TABLES, value_parser = clap::value_parser!(u32).range(40..))]
    pub tables: u32,
    /// How many times the diff and its baseline alternate. The medians are reported.
    #[arg(long, default_value_t = DEFAULT_REPETITIONS, value_parser = clap::value_parser!(u32).range(1..))]
    pub repetitions: u32,
    /// The task file's `diff.method`.
    #[arg(long, default_value = DEFAULT_METHOD, value_parser = ["auto", "rows", "checksum"])]
    pub method: String,
    /// Use the servers' default buffer pool, redo log and flushing settings.
    #[arg(long)]
    pub default_servers: bool,
    #[command(flatten)]
    pub servers: Servers,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            only: Vec::new(),
            rows: DEFAULT_ROWS,
            tables: DEFAULT_TABLES,
            repetitions: DEFAULT_REPETITIONS,
            method: DEFAULT_METHOD.to_owned(),
            default_servers: false,
            servers: Servers::default(),
        }
    }
}

impl Options {
    pub(super) fn includes(&self, case: Case) -> bool {
        self.only.is_empty() || self.only.contains(&case)
    }
}
