//! The diff of a task.
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A request to compare tables.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
pub(crate) struct StartDiffRequest {
    /// The sources that take part. If omitted, all sources do.
    pub source_name_list: Option<Vec<String>>,
    /// Source or target names as `database.table` or `database.*`. If omitted, all tables are selected.
    pub tables: Option<Vec<String>>,
    /// Also store the statements that would make the target equal.
    pub fix_sql: Option<bool>,
}

/// A request to compare tables and repair their rows.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
pub(crate) struct RepairRequest {
    /// The sources that take part. If omitted, all sources do.
    pub source_name_list: Option<Vec<String>>,
    /// Source or target names as `database.table` or `database.*`. If omitted, all tables are selected.
    pub tables: Option<Vec<String>>,
}

/// A diff that runs in the background.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct StartedDiff {
    pub id: u64,
    /// Whether the same diff was already running.
    pub attached: bool,
}

/// The action that a diff takes on differences.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum DiffMode {
    Compare,
    Repair,
    FixSql,
}

/// The stage of a diff. It is `finished` only if all its sources have finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum DiffStage {
    None,
    Running,
    Finished,
    Stopped,
    Failed,
}

/// The result for a table or for a whole diff.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum DiffState {
    Pending,
    Running,
    Equal,
    Different,
    NotCompared,
}

/// The running or the last diff of a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Diff {
    /// The id of the diff, or 0 if the task has none.
    pub id: u64,
    pub mode: DiffMode,
    pub stage: DiffStage,
    pub state: DiffState,
    /// Unix time in milliseconds.
    pub started_at_ms: u64,
    /// The `tables` of the request that started the diff.
    pub selected_tables: Vec<String>,
    pub status_list: Vec<DiffStatus>,
    pub objects: DiffObjects,
    /// The result of each table, if the request has `with_tables` or `with_samples`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tables: Option<Vec<DiffTable>>,
}

/// The result for the views, stored programs and accounts that the task's `objects` selects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct DiffObjects {
    pub total: u64,
    /// The objects that are missing, extra or different.
    pub different: u64,
    pub not_compared: u64,
    /// The first objects that are not equal.
    pub differences: Vec<DiffObject>,
}

/// An object that is not known to be equal on a source and the target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct DiffObject {
    pub source_name: String,
    /// For example `view`, `procedure`, `trigger` or `account`.
    pub kind: String,
    /// The name on the target.
    pub name: String,
    pub state: DiffObjectState,
    pub reason: String,
}

/// How an object differs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum DiffObjectState {
    Different,
    Missing,
    Extra,
    NotCompared,
}

/// The totals of a diff on one source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct DiffStatus {
    pub id: u64,
    pub source_name: String,
    /// `running`, `finished`, `stopped` or `failed`.
    pub stage: String,
    /// The error, or what the diff is waiting for.
    pub reason: String,
    pub tables: u64,
    pub tables_equal: u64,
    pub tables_different: u64,
    pub tables_not_compared: u64,
    pub rows: u64,
    pub estimated_rows: u64,
    pub missing: u64,
    pub extra: u64,
    pub different: u64,
    pub repaired: u64,
}

/// The progress or the result for one target table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct DiffTable {
    /// The name on the target.
    pub table: String,
    pub source_tables: Vec<String>,
    pub source_name_list: Vec<String>,
    pub state: DiffState,
    /// Why rows were not compared or not repaired.
    pub reason: String,
    pub rows: u64,
    pub estimated_rows: u64,
    /// The rows that only the source has.
    pub missing: u64,
    /// The rows that only the target has.
    pub extra: u64,
    pub different: u64,
    pub not_compared: u64,
    pub repaired: u64,
    /// Differences in the table definition, which a repair does not change.
    pub definition_differences: Vec<String>,
    /// Remarks that do not affect the state.
    pub notes: Vec<String>,
    /// Why the extra rows may belong to somebody else.
    pub other_owners: Vec<String>,
    /// The first differing rows. Empty without `with_samples`.
    pub samples: Vec<DiffRow>,
}

/// How a row differs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum DiffRowKind {
    Different,
    Missing,
    Extra,
}

/// A differing row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct DiffRow {
    pub kind: DiffRowKind,
    /// The number of identical rows, which exceeds 1 only in a table without a key.
    pub count: u64,
    pub columns: Vec<DiffColumn>,
}

/// A column of a differing row. A value is absent if its server does not have the row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct DiffColumn {
    pub name: String,
    pub key: bool,
    pub differs: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<DiffValue>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<DiffValue>,
}

/// A value, or the part of a long value around the first difference.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct DiffValue {
    pub null: bool,
    pub text: String,
    /// Whether the value is binary and `text` is hexadecimal.
    pub hex: bool,
    /// The number of bytes that are omitted before `text`.
    pub omitted_before: u64,
    /// The number of bytes that are omitted after `text`.
    pub omitted_after: u64,
}

/// One page of a source's script. A page may end within a statement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct DiffSql {
    pub sql: String,
    /// The number of the next page, or 0 after the last page.
    pub next_page: u64,
}

/// How many of a subtask's tables a diff has verified. Each table counts once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Verification {
    pub verified: u64,
    pub never_verified: u64,
    /// The tables that an event, such as a skipped transaction, may have made differ.
    pub outdated: u64,
    /// The outdated tables that the task is verifying or repairing by itself.
    pub healing: u64,
    pub different: u64,
    /// At most 50 of the tables that are not verified.
    pub tables: Vec<UnverifiedTable>,
    /// The Unix time in milliseconds at which the oldest comparison of a verified table began.
    pub oldest_verified_at_ms: u64,
    /// The Unix time in milliseconds at which every row was last seen equal, apart from the tables that are not compared.
    /// It is 0 while a table has never been found equal.
    pub all_equal_at_ms: u64,
    /// The tables, in any state, whose last comparison was skipped or incomplete.
    pub not_compared: u64,
    /// The tables that `not_compared` counts. The list has at most 50.
    pub not_compared_tables: Vec<UnverifiedTable>,
    /// The tables whose difference a user has accepted.
    pub acknowledged: u64,
    /// Absent if the task does not replicate.
    pub background: Option<BackgroundVerification>,
}

/// The comparison that a replicating task repeats by itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct BackgroundVerification {
    /// `comparing`, `resting`, `waiting` or `off`.
    pub state: String,
    /// Why it is waiting or off.
    pub reason: String,
    /// How to turn it on.
    pub advice: String,
    /// The duration of the last pass, or of the current one if that is longer.
    pub pass_seconds: u64,
}

/// A target table that needs a diff or a repair.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct UnverifiedTable {
    pub table: String,
    /// `different`, `outdated`, `never-verified` or `not-compared`.
    pub state: String,
    pub reason: String,
}
