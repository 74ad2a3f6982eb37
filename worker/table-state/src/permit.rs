//! The rule that decides whether the worker may destroy rows of a target table. The README has it as a table.
use std::{fmt, marker::PhantomData};

use dm_schema::TableName;

use self::action::Kind;

/// The ways in which the worker destroys rows.
pub mod action {
    /// Overwrites the rows that have the key of a copied row.
    #[derive(Debug, Clone)]
    pub enum Replace {}
    /// Changes or deletes some rows.
    #[derive(Debug, Clone)]
    pub enum Repair {}
    /// Truncates the table.
    #[derive(Debug, Clone)]
    pub enum Empty {}
    /// Drops the table.
    #[derive(Debug, Clone)]
    pub enum DropTable {}
    /// Gives the table another name.
    #[derive(Debug, Clone)]
    pub enum Rename {}

    /// The same actions as values.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub enum Kind {
        Replace,
        Repair,
        Empty,
        DropTable,
        Rename,
    }
}

/// One of the types in [`action`].
pub trait Action {
    const KIND: Kind;
}

impl Action for action::Replace {
    const KIND: Kind = Kind::Replace;
}

impl Action for action::Repair {
    const KIND: Kind = Kind::Repair;
}

impl Action for action::Empty {
    const KIND: Kind = Kind::Empty;
}

impl Action for action::DropTable {
    const KIND: Kind = Kind::DropTable;
}

impl Action for action::Rename {
    const KIND: Kind = Kind::Rename;
}

/// The permission for action `A` on one target table. Only [`TableFacts::permit`] creates it.
#[derive(Debug, Clone)]
pub struct Permit<A> {
    table: TableName,
    action: PhantomData<fn() -> A>,
}

impl<A> Permit<A> {
    pub fn table(&self) -> &TableName {
        &self.table
    }
}

/// The way in which the user has allowed an action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consent {
    /// The user has started the load, which has found the table missing or empty, or has had a permit to empty it.
    Load,
    /// The user has confirmed a reload that lists the table.
    Reload,
    /// The user has started a load, and that load must add the table to those that it copies.
    JoinLoad,
    /// The task has `auto-repair`.
    AutoRepair,
    /// The load may overwrite an earlier copy of each row, as after `--remove-meta`.
    EarlierCopy,
    /// The task has `on-duplicate-logical: replace`.
    OnDuplicateReplace,
    /// An online schema change has discarded duplicates on the source.
    OnlineSchemaChange,
    /// The source has executed the same DDL statement.
    ReplicatedDdl,
}

impl Consent {
    fn covers(self, action: Kind) -> bool {
        match self {
            Self::Load => matches!(action, Kind::Replace | Kind::Empty | Kind::DropTable),
            Self::Reload | Self::JoinLoad => action == Kind::Empty,
            Self::AutoRepair => matches!(action, Kind::Repair | Kind::Empty | Kind::DropTable),
            Self::ReplicatedDdl => action != Kind::Replace,
            Self::EarlierCopy | Self::OnDuplicateReplace => action == Kind::Replace,
            Self::OnlineSchemaChange => action == Kind::Repair,
        }
    }
}

/// Why a target table may be more than a copy of one source table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// Other tables or sources of the task may write to the table.
    SeveralWriters,
    /// The task with this name has written to the table.
    OtherTask(String),
    /// A source has left the task, so the table may still have that source's rows.
    RemovedSource,
    /// The table had rows or other writers when it was loaded.
    RowsBeforeLoad,
    /// The table merges shards, so it keeps the rows of any shard that the source has dropped.
    DroppedShards,
    /// The task's filters make the table's rows differ from the source's.
    RowFilter,
    /// The target has kept rows that the source has removed, for this reason.
    KeptRows(String),
    /// The task or source that is named here has copied the rows of another source table into the table.
    OtherOrigin(String),
    /// The table may have rows that the task has not written, for this reason.
    ForeignRows(String),
    /// The last comparison has found rows that the source lacks. A reload for which the user names the table ignores
    /// them.
    ExtraRows,
    /// An earlier load has completed the table, and the running reload does not list it, so its rows must stay.
    NotInReload,
    /// The user has confirmed a list of tables that lacks this one.
    Unconfirmed,
    /// An event filter applies to the source table, so the target may deliberately lack some of its changes.
    EventFilter,
    /// The user has caused or seen differences, for this reason.
    UserIntervention(String),
    /// Somebody else has changed the definition in this way.
    ForeignDefinition(String),
    /// Only the target has the column with this quoted name.
    TargetOnlyColumn(String),
    /// Only the target has the column with this quoted name, and the table has both missing and extra rows. A repair
    /// would delete and insert those rows instead of updating them, and so erase the column's values.
    UnpairedRows(String),
    /// The table's keys or columns differ from the source's, so a REPLACE could hit another row, or erase values that
    /// only the target has.
    OtherKeys,
    /// A cutover has started the task, so the application may have to return to the task's target.
    IdleSide,
    /// Another client may have written to the idle side of a cutover.
    ForeignWrites,
    /// The task allows triggers on the target, which a rebuild would drop.
    Triggers,
    /// The task does not have `auto-repair`.
    NoAutoRepair,
    /// The consent does not extend to the action.
    NoConsent,
}

impl Obstacle {
    /// Returns whether the obstacle says that the table may have rows which no copy would restore.
    pub fn concerns_rows(&self) -> bool {
        use Obstacle::*;
        matches!(
            self,
            SeveralWriters
                | OtherTask(_)
                | RemovedSource
                | RowsBeforeLoad
                | DroppedShards
                | RowFilter
                | KeptRows(_)
                | OtherOrigin(_)
                | ForeignRows(_)
                | ExtraRows
        )
    }

    fn forbids(&self, action: Kind, consent: Consent) -> bool {
        use Obstacle::*;
        match consent {
            // This setting asks for rows to be overwritten, so nothing forbids it.
            Consent::OnDuplicateReplace => false,
            // Only evidence about the table itself stops replicated DDL. Most tables with a route or a filter have one
            // of the remaining obstacles, which would therefore stop ordinary DDL. Kept rows do not stop a rename,
            // because their record follows the table to its new name.
            Consent::ReplicatedDdl => match self {
                KeptRows(_) => action != Kind::Rename,
                OtherOrigin(_) => true,
                _ => false,
            },
            Consent::EarlierCopy => matches!(self, SeveralWriters | RemovedSource | OtherKeys),
            Consent::Load => match self {
                SeveralWriters | OtherTask(_) | RowsBeforeLoad => true,
                ForeignDefinition(_) => action == Kind::DropTable,
                _ => false,
            },
            Consent::Reload => self.concerns_rows() || matches!(self, IdleSide | Unconfirmed),
            Consent::OnlineSchemaChange => self.concerns_rows() || *self == IdleSide,
            Consent::JoinLoad => self.concerns_rows() || matches!(self, IdleSide | NotInReload),
            Consent::AutoRepair => match self {
                NoAutoRepair | EventFilter | UserIntervention(_) | ForeignWrites | UnpairedRows(_) => true,
                IdleSide | Triggers | TargetOnlyColumn(_) => action != Kind::Repair,
                ForeignDefinition(_) => action == Kind::DropTable,
                _ => self.concerns_rows(),
            },
        }
    }

    /// Returns whether the obstacle is void if the table is empty, because an empty table has no rows to lose.
    /// `SeveralWriters` remains, because another writer can add rows at any time.
    fn is_void_if_table_is_empty(&self) -> bool {
        *self == Self::NotInReload || (self.concerns_rows() && *self != Self::SeveralWriters)
    }
}

/// Completes a sentence such as "the table cannot be emptied, because ...".
impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::OtherTask(task) => return write!(f, "task {task} has written to it"),
            Self::TargetOnlyColumn(column) => return write!(f, "only the target has column {column}"),
            Self::UnpairedRows(column) => {
                return write!(
                    f,
                    "replacing its rows would erase column {column}, which only the target has"
                );
            }
            Self::OtherOrigin(owner) => return write!(f, "it holds rows of {owner}"),
            Self::ExtraRows => "the last comparison has found rows in it that the source lacks",
            Self::KeptRows(reason)
            | Self::ForeignRows(reason)
            | Self::UserIntervention(reason)
            | Self::ForeignDefinition(reason) => reason,
            Self::SeveralWriters => "other tables or sources of the task may write to it",
            Self::RemovedSource => "a source has left the task",
            Self::RowsBeforeLoad => "it had rows or other writers when it was loaded",
            Self::DroppedShards => "it keeps the rows of dropped shards",
            Self::RowFilter => "the task's filters make it differ from the source",
            Self::NotInReload => "the running reload does not list it",
            Self::Unconfirmed => "the confirmation has not listed it",
            Self::EventFilter => "an event filter applies to it",
            Self::OtherKeys => "its keys or columns differ from the source's",
            Self::IdleSide => {
                "a cutover has started the task, and the application may have to return to its target"
            }
            Self::ForeignWrites => "the idle side of the cutover may have foreign writes",
            Self::Triggers => "the task allows triggers on the target, which a rebuild would drop",
            Self::NoAutoRepair => "the task does not have `auto-repair`",
            Self::NoConsent => "the user has not allowed that",
        })
    }
}

/// The known facts about one target table. Callers add facts, and never decide which of them matter.
#[derive(Debug, Clone)]
pub struct TableFacts {
    table: TableName,
    obstacles: Vec<Obstacle>,
    /// Whether the table is known to be missing or to have no rows.
    pub is_empty: bool,
}

impl TableFacts {
    pub fn new(table: &TableName) -> Self {
        Self { table: table.clone(), obstacles: Vec::new(), is_empty: false }
    }

    pub fn table(&self) -> &TableName {
        &self.table
    }

    pub fn add_if(&mut self, applies: bool, obstacle: Obstacle) {
        self.extend(applies.then_some(obstacle));
    }

    /// Returns the permit for action `A`, or the first obstacle to it.
    pub fn permit<A: Action>(&self, consent: Consent) -> Result<Permit<A>, Obstacle> {
        if !consent.covers(A::KIND) {
            return Err(Obstacle::NoConsent);
        }

        let mut current =
            self.obstacles.iter().filter(|obstacle| !(self.is_empty && obstacle.is_void_if_table_is_empty()));
        match current.find(|obstacle| obstacle.forbids(A::KIND, consent)) {
            Some(obstacle) => Err(obstacle.clone()),
            None => Ok(Permit { table: self.table.clone(), action: PhantomData }),
        }
    }

    /// Returns whether the task may verify and repair the table by itself.
    pub fn may_heal(&self) -> bool {
        self.permit::<action::Repair>(Consent::AutoRepair).is_ok()
    }

    /// Returns the obstacles that have been added.
    pub fn obstacles(&self) -> &[Obstacle] {
        &self.obstacles
    }
}

impl Extend<Obstacle> for TableFacts {
    fn extend<I: IntoIterator<Item = Obstacle>>(&mut self, obstacles: I) {
        self.obstacles.extend(obstacles);
    }
}

#[cfg(test)]
mod tests {
    use super::{action::*, *};

    /// Returns the README's cells for a table with one obstacle.
    fn cells(obstacle: Obstacle, is_empty: bool) -> String {
        let facts = TableFacts { is_empty, obstacles: vec![obstacle], table: TableName::new("d", "t") };
        let permitted = [
            facts.permit::<Empty>(Consent::Load).is_ok(),
            facts.permit::<DropTable>(Consent::Load).is_ok(),
            facts.permit::<Empty>(Consent::JoinLoad).is_ok(),
            facts.permit::<Empty>(Consent::Reload).is_ok(),
            facts.permit::<Replace>(Consent::EarlierCopy).is_ok(),
            facts.permit::<Repair>(Consent::OnlineSchemaChange).is_ok(),
            facts.permit::<Repair>(Consent::AutoRepair).is_ok(),
            facts.permit::<Empty>(Consent::AutoRepair).is_ok(),
            facts.permit::<DropTable>(Consent::AutoRepair).is_ok(),
            facts.permit::<Empty>(Consent::ReplicatedDdl).is_ok(),
            facts.permit::<Rename>(Consent::ReplicatedDdl).is_ok(),
        ];
        permitted.map(|is_permitted| if is_permitted { " |" } else { " no |" }).concat()
    }

    #[test]
    fn the_readme_has_the_rule() {
        use Obstacle::*;
        let text = String::new;
        for obstacle in [
            SeveralWriters,
            OtherTask(text()),
            RemovedSource,
            RowsBeforeLoad,
            DroppedShards,
            RowFilter,
            KeptRows(text()),
            OtherOrigin(text()),
            ForeignRows(text()),
            ExtraRows,
            NotInReload,
            Unconfirmed,
            EventFilter,
            UserIntervention(text()),
            ForeignDefinition(text()),
            TargetOnlyColumn(text()),
            UnpairedRows(text()),
            OtherKeys,
            IdleSide,
            ForeignWrites,
            Triggers,
            NoAutoRepair,
        ] {
            let name = format!("{obstacle:?}").replace("(\"\")", "");
            let row = format!("| `{name}` |{}\n", cells(obstacle, false));
            assert!(include_str!("../README.md").contains(&row), "{row}");
        }
    }

    #[test]
    fn an_empty_table_loses_no_rows_unless_it_has_another_writer() {
        assert!(!cells(Obstacle::RowFilter, true).contains("no"));
        assert_eq!(cells(Obstacle::SeveralWriters, true), cells(Obstacle::SeveralWriters, false));
    }

    #[test]
    fn a_consent_covers_only_its_own_actions() {
        let facts = TableFacts::new(&TableName::new("d", "t"));
        assert_eq!(facts.permit::<DropTable>(Consent::Reload).err(), Some(Obstacle::NoConsent));
        assert_eq!(facts.permit::<Empty>(Consent::OnDuplicateReplace).err(), Some(Obstacle::NoConsent));
    }
}
