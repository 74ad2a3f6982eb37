//! Computes how DDL statements change the stored definitions of the source's tables.
use std::collections::BTreeMap;

use dm_proto::error::Code;
use dm_schema::{
    SqlMode, TableName,
    ddl::{DdlKind, DdlStatement, Rewritten, Sequences, TableObjects},
};
use dm_target::TxnId;

use crate::{
    checkpoint::stored::{PendingDdl, StoredChange, StoredDdl, StoredStatement, StoredTable},
    failure::Failure,
    rules::Online,
    tables::catalog::Catalog,
    transaction::assembler::short,
    unit::sync::ddl::planning::online::Handling,
};

/// Returns the pending changes of a transaction that changes no definition.
pub fn no_effects(txn: &TxnId) -> PendingDdl {
    PendingDdl { transaction: txn.to_string(), ..PendingDdl::default() }
}

/// The changes that the parts of an event have made so far, as an overlay on the unchanged catalog.
pub struct Effects<'a> {
    catalog: &'a Catalog,
    after: Vec<StoredTable>,
    gone: Vec<(String, String)>,
    /// The new list of all online schema changes, or `None` if it is unchanged.
    online: Option<Vec<StoredChange>>,
    /// The new default character sets, by database.
    charsets: BTreeMap<String, String>,
}

impl<'a> Effects<'a> {
    pub fn new(catalog: &'a Catalog) -> Self {
        Self { catalog, after: Vec::new(), gone: Vec::new(), online: None, charsets: BTreeMap::new() }
    }

    /// Converts the changes to the form that the checkpoint stores.
    pub fn pending(self, txn: &TxnId) -> PendingDdl {
        let Self { after, gone, online, charsets, .. } = self;
        PendingDdl { after, gone, online, charsets, ..no_effects(txn) }
    }

    /// Tracks the default character set of a database, which its new tables inherit. This is needed even if
    /// the target skips the statement.
    pub fn follow_charset(&mut self, part: &DdlStatement) {
        let Some(schema) = part.subject().map(|s| &s.schema) else { return };
        let known = self.charset_of(schema);
        let charset = match part.kind {
            // With IF NOT EXISTS, the statement may have left an existing database unchanged.
            DdlKind::CreateDatabase if known.is_empty() || part.makes || !part.if_not_exists => {
                part.database_charset()
            }
            DdlKind::AlterDatabase => part.database_charset(),
            DdlKind::DropDatabase => Some(String::new()),
            _ => None,
        };
        let wanted = !known.is_empty() || self.catalog.rules.allow.allows_schema(schema);
        if let Some(charset) = charset.filter(|c| wanted && *c != known) {
            self.charsets.insert(schema.clone(), charset);
        }
    }

    /// Returns the default character set of a source database, or an empty string if it is unknown.
    fn charset_of(&self, schema: &str) -> String {
        let known = self.charsets.get(schema).map(String::as_str);
        known.or_else(|| self.catalog.charset(schema)).unwrap_or_default().to_owned()
    }

    /// Returns the online schema change that uses this shadow table.
    pub fn change(&self, shadow: &TableName) -> Option<&StoredChange> {
        self.online().iter().find(|c| c.shadow() == *shadow)
    }

    /// Returns the online schema changes in progress.
    fn online(&self) -> &[StoredChange] {
        self.online.as_deref().unwrap_or(self.catalog.online())
    }

    /// Stops tracking the online schema change that uses this shadow table.
    pub fn forget(&mut self, shadow: &TableName) {
        if self.change(shadow).is_some() {
            self.online = Some(self.online().iter().filter(|c| c.shadow() != *shadow).cloned().collect());
        }
    }

    /// Applies one statement of an online schema change to the tracked state. `session` is stored with a
    /// recorded statement for its replay at the cutover.
    pub fn online_part(
        &mut self,
        part: &DdlStatement,
        action: &Handling,
        session: Vec<String>,
        mode: SqlMode,
        included: &impl Fn(&StoredTable) -> bool,
    ) -> Result<(), Failure> {
        let Some(subject) = part.subject() else { return Ok(()) };
        match action {
            Handling::Begin => {
                self.forget(subject);
                if let Online::Shadow(real) = self.catalog.rules.online(subject) {
                    let mut online = self.online().to_vec();
                    online.push(StoredChange {
                        schema: subject.schema.clone(),
                        table: subject.table.clone(),
                        real: real.table,
                        statements: Vec::new(),
                    });
                    self.online = Some(online);
                }
                self.apply(part, mode, included)
            }
            Handling::Remember => {
                let mut online = self.online().to_vec();
                if let Some(change) = online.iter_mut().find(|c| c.shadow() == *subject) {
                    change.statements.push(StoredStatement {
                        sql: part.canonical().to_owned(),
                        mode: mode.of_canonical().bits(),
                        session,
                    });
                    self.online = Some(online);
                }
                // The statement may not fit: the shadow's template can be a definition that the load has
                // copied after the cutover.
                self.follow(part, mode, included);
                Ok(())
            }
            Handling::Forget => {
                self.forget(subject);
                if self.get(subject).is_some() {
                    self.remove(subject);
                }
                Ok(())
            }
            Handling::PutAside => {
                self.remove(subject);
                Ok(())
            }
            Handling::CutOver(real) => {
                self.forget(subject);
                let model = self.get(subject);
                self.remove(subject);
                if let Some(model) = model {
                    self.move_to(model, real);
                }
                Ok(())
            }
            Handling::Ordinary | Handling::Nothing | Handling::Refuse(..) => Ok(()),
        }
    }

    /// Returns a table's definition including the changes so far, or `None` if it is unknown or removed.
    pub fn get(&self, name: &TableName) -> Option<StoredTable> {
        if let Some(table) = self.after.iter().find(|t| t.name() == *name) {
            return Some(table.clone());
        }
        if self.gone.iter().any(|(s, t)| *s == name.schema && *t == name.table) {
            return None;
        }
        self.catalog.get(name).cloned()
    }

    fn put(&mut self, table: StoredTable) {
        self.after.retain(|t| t.name() != table.name());
        self.after.push(table);
    }

    pub fn remove(&mut self, name: &TableName) {
        self.after.retain(|t| t.name() != *name);
        self.gone.push((name.schema.clone(), name.table.clone()));
    }

    fn move_to(&mut self, mut table: StoredTable, to: &TableName) {
        self.remove(&table.name());
        table.schema.clone_from(&to.schema);
        table.table.clone_from(&to.table);
        self.put(table);
    }

    /// Applies a statement to the definitions. If that fails, removes the table's definition, so that it is
    /// read from the source when the next row arrives.
    pub fn follow(&mut self, part: &DdlStatement, mode: SqlMode, included: &impl Fn(&StoredTable) -> bool) {
        if self.apply(part, mode, included).is_err()
            && let Some(subject) = part.subject()
        {
            self.remove(subject);
        }
    }

    /// Applies a statement to the definitions. An ALTER is ignored for a table for which `included` returns
    /// true, because its definition was read after the statement.
    pub fn apply(
        &mut self,
        part: &DdlStatement,
        mode: SqlMode,
        included: &impl Fn(&StoredTable) -> bool,
    ) -> Result<(), Failure> {
        let Some(subject) = part.subject() else { return Ok(()) };
        if part.sequences == Sequences::Subject {
            // All sequences have the same definition, which is read when the first value arrives.
            self.remove(subject);
            return Ok(());
        }
        // The canonical text does not depend on the quoting modes, but it still depends on REAL_AS_FLOAT.
        let mode = mode.of_canonical().bits();
        match part.kind {
            DdlKind::CreateTable if part.if_not_exists && !part.makes && !self.is_new_shard(subject)? => {
                // The table may have existed before, so its definition is read when its first row arrives.
            }
            DdlKind::CreateTable => self.put(StoredTable {
                schema: subject.schema.clone(),
                table: subject.table.clone(),
                create: part.canonical().to_owned(),
                mode,
                charset: self.charset_of(&subject.schema),
                ..StoredTable::default()
            }),
            DdlKind::CreateTableLike => {
                let model = part.tables.get(1).and_then(|like| self.get(like));
                match model {
                    _ if part.if_not_exists && !part.makes && !self.is_new_shard(subject)? => {}
                    Some(mut model) => {
                        model.schema.clone_from(&subject.schema);
                        model.table.clone_from(&subject.table);
                        self.put(model);
                    }
                    None => self.remove(subject),
                }
            }
            DdlKind::AlterTable | DdlKind::CreateIndex | DdlKind::DropIndex => {
                if let Some(table) = self.get(subject).filter(|t| !included(t)) {
                    self.alter(table, part, mode)?;
                }
            }
            DdlKind::DropTable => self.remove(subject),
            DdlKind::DropDatabase => {
                if self.online().iter().any(|c| c.schema == subject.schema) {
                    let left = self.online().iter().filter(|c| c.schema != subject.schema);
                    self.online = Some(left.cloned().collect());
                }
                let inside: Vec<TableName> =
                    self.catalog.names().filter(|n| n.schema == subject.schema).cloned().collect();
                for name in inside {
                    self.remove(&name);
                }
            }
            DdlKind::RenameTable => {
                if let (Some(table), Some(to)) = (self.get(subject), part.tables.get(1)) {
                    self.move_to(table, to);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns whether a table is a shard that did not exist before. All existing shards are registered when
    /// the stream starts.
    fn is_new_shard(&self, name: &TableName) -> Result<bool, Failure> {
        let target = self.catalog.rules.target_of(name)?;
        Ok(self.get(name).is_none() && target.is_some_and(|target| self.catalog.is_merged(&target)))
    }

    /// Appends an ALTER TABLE or index statement to a stored definition. Fails if the statement does not fit
    /// the definition.
    fn alter(&mut self, mut table: StoredTable, part: &DdlStatement, mode: u64) -> Result<(), Failure> {
        let before = table.name();
        let mut model = table.model()?;
        let sql = match TableObjects::of_model(model.clone()).resolve_conditions(part.canonical()) {
            Rewritten::Unchanged => part.canonical().to_owned(),
            Rewritten::Text(sql) => sql,
            Rewritten::Empty => {
                self.put(table);
                return Ok(());
            }
        };
        model.apply_alter(&sql, SqlMode::from_bits(mode)).map_err(|e| {
            Failure::new(
                Code::DdlUnparseable,
                format!(
                    "cannot apply the statement to the stored definition of table {before}: {}",
                    short(&sql)
                ),
            )
            .cause(e)
        })?;
        table.altered.push(StoredDdl { sql, mode });
        if model.name == before {
            self.put(table);
        } else {
            self.move_to(table, &model.name);
        }
        Ok(())
    }
}
