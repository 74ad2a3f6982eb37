//! Which keys tell whether a change may be carried out again.

use crate::model::TableModel;

/// What a table's keys allow when a change may have been applied before.
#[derive(Debug, Clone, Default)]
pub(super) struct SafeKeys {
    /// Source columns of all unique keys of the target; None where a key holds an expression, or a column that the
    /// source does not have: then no two images are known to agree in it.
    pub unique: Option<Vec<usize>>,
    /// The same for all keys, to which foreign keys may refer.
    pub keys: Option<Vec<usize>>,
    /// A column that only the target has: REPLACE would write its default over what is in it.
    pub extra: Option<String>,
    /// A test's doing: an image that leaves columns out passes for a whole one.
    #[cfg(feature = "broken")]
    pub partial: bool,
}

impl SafeKeys {
    pub fn of(source: &TableModel, target: &TableModel) -> Self {
        let columns = |unique: bool| {
            let parts = target.keys.iter().filter(|k| k.unique || !unique).flat_map(|k| &k.parts);
            parts.map(|p| source.column_index(p.column.as_ref()?)).collect::<Option<Vec<_>>>()
        };
        let extra =
            target.columns.iter().find(|c| !c.is_generated() && source.column_index(&c.name).is_none());
        Self {
            unique: columns(true),
            keys: columns(false),
            extra: extra.map(|c| c.name.clone()),
            #[cfg(feature = "broken")]
            partial: false,
        }
    }

    #[cfg(feature = "broken")]
    pub fn takes_partial(&self) -> bool {
        self.partial
    }

    #[cfg(not(feature = "broken"))]
    #[allow(clippy::unused_self)] // the test-only variant reads it
    pub fn takes_partial(&self) -> bool {
        false
    }
}
