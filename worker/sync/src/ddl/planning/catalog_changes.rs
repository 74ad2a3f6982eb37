//! Computes how DDL statements change the stored definitions of the source's tables.
use std::collections::BTreeMap;

use dm_proto::error::Code;
use dm_schema::{
    SqlMode, TableName,
    ddl::{DdlKind, DdlStatement, Rewritten, SequenceUse, TableObjects},
    quote_identifier,
};
use dm_target::TxnId;
use dm_worker_core::{
    checkpoint::{PendingDdl, ShadowState, StoredDdl, StoredOnlineDdl, StoredStatement, StoredTable},
    rules::OnlineDdlRole,
    tables::SchemaTracker,
    transaction::abbreviate_sql,
};
use dm_worker_db::failure::Failure;

use crate::ddl::planning::{lookalikes::introduced_name, online::OnlineAction};

/// Returns the pending changes of a transaction that changes no definition.
pub(crate) fn no_catalog_changes(txn: &TxnId) -> PendingDdl {
    PendingDdl { transaction: txn.to_string(), ..PendingDdl::default() }
}

/// Removes the foreign keys from a copied definition, because CREATE TABLE ... LIKE copies only their indexes.
fn remove_foreign_keys(table: &mut StoredTable) -> Result<(), Failure> {
    let keys = table.model()?.foreign_keys;
    let names = keys.iter().filter_map(|key| key.name.as_deref());
    let drops: Vec<String> =
        names.map(|name| format!("DROP FOREIGN KEY {}", quote_identifier(name))).collect();
    if !drops.is_empty() {
        let name = table.name().quoted();
        // The stored statements name the template, and generated key names follow the table's name. So the copy is
        // renamed before its keys are dropped.
        for clauses in [format!("RENAME TO {name}"), drops.join(", ")] {
            table.altered.push(StoredDdl { sql: format!("ALTER TABLE {name} {clauses}"), mode: 0 });
        }
    }
    Ok(())
}

/// The changes that the parts of an event have made so far, as an overlay on the unchanged catalog.
pub(crate) struct CatalogChanges<'a> {
    catalog: &'a SchemaTracker,
    updated: Vec<StoredTable>,
    removed: Vec<(String, String)>,
    /// The new list of all online schema changes, or `None` if it is unchanged.
    online: Option<Vec<StoredOnlineDdl>>,
    /// The new default character sets, by database.
    charsets: BTreeMap<String, String>,
}

impl<'a> CatalogChanges<'a> {
    pub(crate) fn new(catalog: &'a SchemaTracker) -> Self {
        Self { catalog, updated: Vec::new(), removed: Vec::new(), online: None, charsets: BTreeMap::new() }
    }

    /// Converts the changes to the form that the checkpoint stores.
    pub(crate) fn into_pending(self, txn: &TxnId) -> PendingDdl {
        let Self { updated, removed, online, charsets, .. } = self;
        PendingDdl { after: updated, gone: removed, online, charsets, ..no_catalog_changes(txn) }
    }

    /// Tracks the default character set of a database, which its new tables inherit. This is needed even if
    /// the target skips the statement.
    pub(crate) fn track_database_charset(&mut self, part: &DdlStatement) {
        let Some(schema) = part.subject().map(|s| &s.schema) else { return };
        let known = self.database_charset(schema);
        let charset = match part.kind {
            // With IF NOT EXISTS, the statement may have left an existing database unchanged.
            DdlKind::CreateDatabase if known.is_empty() || part.known_to_create || !part.if_not_exists => {
                part.database_charset()
            }
            DdlKind::AlterDatabase => part.database_charset(),
            DdlKind::DropDatabase => Some(String::new()),
            _ => None,
        };

        let is_tracked = !known.is_empty() || self.catalog.rules.allow.allows_schema(schema);
        if is_tracked
            && let Some(charset) = charset
            && charset != known
        {
            self.charsets.insert(schema.clone(), charset);
        }
    }

    /// Returns the default character set of a source database, or an empty string if it is unknown.
    fn database_charset(&self, schema: &str) -> String {
        let known = self.charsets.get(schema).map(String::as_str);
        known.or_else(|| self.catalog.charset(schema)).unwrap_or_default().to_owned()
    }

    /// Returns the online schema change that uses this shadow table.
    pub(crate) fn online_change(&self, shadow: &TableName) -> Option<&StoredOnlineDdl> {
        self.online_changes().iter().find(|c| !c.is_lookalike() && c.shadow_table() == *shadow)
    }

    /// Returns the online schema changes in progress.
    fn online_changes(&self) -> &[StoredOnlineDdl] {
        self.online.as_deref().unwrap_or(self.catalog.online_ddls())
    }

    /// Stops tracking the online schema change that uses this shadow table.
    pub(crate) fn forget_online_change(&mut self, shadow: &TableName) {
        if let Some(change) = self.online_change(shadow) {
            if change.shadow.awaits_rename {
                self.remove_definition(&change.real_table());
            }
            self.online =
                Some(self.online_changes().iter().filter(|c| c.shadow_table() != *shadow).cloned().collect());
        }
    }

    /// Records whether the shadow tables of `real` may take its name with a separate statement.
    fn set_awaits_rename(&mut self, real: &TableName, awaits_rename: bool) {
        let mut online = self.online_changes().to_vec();
        for change in online.iter_mut().filter(|change| change.real_table() == *real) {
            change.shadow.awaits_rename = awaits_rename;
        }
        if online != self.online_changes() {
            self.online = Some(online);
        }
    }

    /// Applies one statement of an online schema change to the tracked state. The SET statements in `session`
    /// are stored with a recorded statement for its replay at the cutover. For `included`, see
    /// [`Self::apply_statement`].
    pub(crate) fn apply_online_action(
        &mut self,
        part: &DdlStatement,
        action: &OnlineAction,
        session: Vec<String>,
        mode: SqlMode,
        included: &impl Fn(&StoredTable) -> bool,
    ) -> Result<(), Failure> {
        let Some(subject) = part.subject() else { return Ok(()) };
        match action {
            OnlineAction::Begin => {
                self.forget_online_change(subject);
                self.apply_statement(part, mode, included)?;
                self.begin_online_change(part, subject);
                Ok(())
            }
            OnlineAction::Record => {
                let mut online = self.online_changes().to_vec();
                if let Some(change) = online.iter_mut().find(|c| c.shadow_table() == *subject) {
                    change.statements.push(StoredStatement {
                        sql: part.canonical().to_owned(),
                        mode: mode.for_canonical_sql().bits(),
                        session,
                    });
                    self.online = Some(online);
                }

                // The statement may not fit, because the shadow's template can be a definition that the load has
                // copied after the cutover. The shadow's definition is then removed, and the task continues.
                self.apply_or_invalidate(part, mode, included);
                Ok(())
            }
            OnlineAction::Forget => {
                self.forget_online_change(subject);
                if self.definition(subject).is_some() {
                    self.remove_definition(subject);
                }
                Ok(())
            }
            OnlineAction::RetireOriginal => {
                self.remove_definition(subject);
                Ok(())
            }
            OnlineAction::AwaitRename => {
                // The definition stays, because the second half compares it with the shadow table's.
                self.set_awaits_rename(subject, true);
                Ok(())
            }
            OnlineAction::CutOver(real) => {
                self.forget_online_change(subject);
                self.set_awaits_rename(real, false);
                let model = self.definition(subject);
                self.remove_definition(subject);
                if let Some(model) = model {
                    self.rename_table(model, real);
                }
                Ok(())
            }
            OnlineAction::Ordinary | OnlineAction::Ignore | OnlineAction::Reject(..) => Ok(()),
        }
    }

    /// Starts tracking the online schema change of the table `shadow`, which `part` has just created.
    fn begin_online_change(&mut self, part: &DdlStatement, shadow: &TableName) {
        let OnlineDdlRole::Shadow(first) = self.catalog.rules.online_ddl_role(shadow) else { return };

        // `__t_new` belongs to `_t` if that table exists, and otherwise to `t`.
        let originals = self.catalog.rules.possible_originals(shadow);
        let known = originals.iter().find(|real| self.catalog.known_names().any(|name| name == *real));
        let real = known.or(originals.last()).cloned().unwrap_or(first);

        let mut online = self.online_changes().to_vec();
        online.push(StoredOnlineDdl {
            schema: shadow.schema.clone(),
            table: shadow.table.clone(),
            real: real.table,
            statements: Vec::new(),
            shadow: ShadowState {
                initial: self.definition(shadow).map(Box::new),
                is_created_like: part.kind == DdlKind::CreateTableLike,
                awaits_rename: false,
            },
        });
        self.online = Some(online);
    }

    /// Returns a table's definition including the changes so far, or `None` if it is unknown or removed.
    pub(crate) fn definition(&self, name: &TableName) -> Option<StoredTable> {
        if let Some(table) = self.updated.iter().find(|t| t.name() == *name) {
            return Some(table.clone());
        }
        if self.removed.iter().any(|(s, t)| *s == name.schema && *t == name.table) {
            return None;
        }
        self.catalog.get(name).cloned()
    }

    fn set_definition(&mut self, table: StoredTable) {
        self.updated.retain(|t| t.name() != table.name());
        self.updated.push(table);
    }

    pub(crate) fn remove_definition(&mut self, name: &TableName) {
        self.updated.retain(|t| t.name() != *name);
        self.removed.push((name.schema.clone(), name.table.clone()));
    }

    fn rename_table(&mut self, mut table: StoredTable, to: &TableName) {
        self.remove_definition(&table.name());
        table.schema.clone_from(&to.schema);
        table.table.clone_from(&to.table);
        self.set_definition(table);
    }

    /// Applies a statement to the definitions. If that fails, removes the table's definition, so that it is
    /// read from the source when the next row arrives.
    pub(crate) fn apply_or_invalidate(
        &mut self,
        part: &DdlStatement,
        mode: SqlMode,
        included: &impl Fn(&StoredTable) -> bool,
    ) {
        if self.apply_statement(part, mode, included).is_err()
            && let Some(subject) = part.subject()
        {
            self.remove_definition(subject);
        }
    }

    /// Applies a statement to the definitions. An ALTER is ignored for a table for which `included` returns
    /// true, because its definition was read after the statement.
    pub(crate) fn apply_statement(
        &mut self,
        part: &DdlStatement,
        mode: SqlMode,
        included: &impl Fn(&StoredTable) -> bool,
    ) -> Result<(), Failure> {
        let Some(subject) = part.subject() else { return Ok(()) };
        self.track_lookalikes(part, subject);
        while let Some(change) = self.online_changes().iter().find(|change| change.is_abandoned_by(part)) {
            self.forget_online_change(&change.shadow_table());
        }

        if part.sequences == SequenceUse::Subject {
            // All sequences have the same definition, which is read when the first value arrives.
            self.remove_definition(subject);
            return Ok(());
        }

        // The canonical text does not depend on the quoting modes, so they are not stored. REAL_AS_FLOAT still matters.
        let mode = mode.for_canonical_sql().bits();
        match part.kind {
            DdlKind::CreateTable | DdlKind::CreateTableLike
                if part.if_not_exists && !part.known_to_create && !self.is_new_shard(subject)? =>
            {
                // The table may have existed before, so its definition is read when its first row arrives.
            }
            DdlKind::CreateTable => self.set_definition(StoredTable {
                schema: subject.schema.clone(),
                table: subject.table.clone(),
                create: part.canonical().to_owned(),
                mode,
                charset: self.database_charset(&subject.schema),
                ..StoredTable::default()
            }),
            DdlKind::CreateTableLike => match part.tables.get(1).and_then(|like| self.definition(like)) {
                Some(mut model) => {
                    model.schema.clone_from(&subject.schema);
                    model.table.clone_from(&subject.table);
                    remove_foreign_keys(&mut model)?;
                    self.set_definition(model);
                }
                None => self.remove_definition(subject),
            },
            DdlKind::AlterTable | DdlKind::CreateIndex | DdlKind::DropIndex => {
                if let Some(table) = self.definition(subject).filter(|t| !included(t)) {
                    self.alter_table(table, part, mode)?;
                }
            }
            DdlKind::DropTable => self.remove_definition(subject),
            DdlKind::DropDatabase => self.drop_database(&subject.schema),
            DdlKind::RenameTable => {
                if let (Some(table), Some(to)) = (self.definition(subject), part.tables.get(1)) {
                    self.rename_table(table, to);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn drop_database(&mut self, schema: &str) {
        if self.online_changes().iter().any(|change| change.schema == schema) {
            let left = self.online_changes().iter().filter(|change| change.schema != schema);
            self.online = Some(left.cloned().collect());
        }

        let inside: Vec<TableName> =
            self.catalog.names().filter(|name| name.schema == schema).cloned().collect();
        for name in inside {
            self.remove_definition(&name);
        }
    }

    /// Records the lookalike that a statement creates, and forgets the one that it drops or renames.
    fn track_lookalikes(&mut self, part: &DdlStatement, subject: &TableName) {
        let mut online = self.online_changes().to_vec();
        if part.kind == DdlKind::DropTable || part.new_name.is_some() {
            online.retain(|entry| !entry.is_lookalike() || entry.shadow_table() != *subject);
        }
        if let Some(name) = introduced_name(part).filter(|name| self.catalog.rules.lookalikes.contains(name))
        {
            online.retain(|entry| entry.shadow_table() != *name);
            online.push(StoredOnlineDdl::lookalike(name.clone()));
        }

        if online != self.online_changes() {
            self.online = Some(online);
        }
    }

    /// Returns whether a table is a shard that did not exist before. All existing shards are registered when
    /// the stream starts.
    fn is_new_shard(&self, name: &TableName) -> Result<bool, Failure> {
        let target = self.catalog.rules.target_of(name)?;
        Ok(self.definition(name).is_none() && target.is_some_and(|target| self.catalog.is_merged(&target)))
    }

    /// Appends an ALTER TABLE or index statement to a stored definition. Fails if the statement does not fit
    /// the definition.
    fn alter_table(&mut self, mut table: StoredTable, part: &DdlStatement, mode: u64) -> Result<(), Failure> {
        let before = table.name();
        let mut model = table.model()?;
        let sql = match TableObjects::from_model(model.clone()).resolve_conditions(part.canonical()) {
            Rewritten::Unchanged => part.canonical().to_owned(),
            Rewritten::Text(sql) => sql,
            Rewritten::Empty => {
                self.set_definition(table);
                return Ok(());
            }
        };

        model.apply_alter(&sql, SqlMode::from_bits(mode)).map_err(|e| {
            Failure::new(
                Code::DdlUnparseable,
                format!(
                    "cannot apply the statement to the stored definition of table {before}: {}",
                    abbreviate_sql(&sql)
                ),
            )
            .workaround(format!(
                "{} Otherwise apply the change on the target manually, then skip the statement with \
                 `binlog skip`.",
                dm_worker_core::tables::tracked_definition_advice(&before)
            ))
            .cause(e)
        })?;

        table.altered.push(StoredDdl { sql, mode });
        if model.name == before {
            self.set_definition(table);
        } else {
            self.rename_table(table, &model.name);
        }
        Ok(())
    }
}
