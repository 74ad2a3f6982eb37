//! Finds the table definition that matches a row event.
use dm_binlog::{BinlogPosition, TableMap};
use dm_proto::error::Code;
use dm_schema::{
    Column, ColumnFit, TableModel, TableName, TypeKind, charset::default_collation, create_table_from_map,
};
use dm_worker_db::failure::Failure;
use tracing::info;

use super::{
    compatibility::{reject_system_versioned, tracked_definition_advice},
    live_catalogs::LiveCatalogs,
    schema_tracker::SchemaTracker,
};
use crate::{
    checkpoint::{StoredTable, reload_table_steps},
    transaction::charset_of_collation,
};

/// The inputs for finding the definition with which the rows of one table are decoded.
pub(super) struct DefinitionResolver<'a> {
    pub tracker: &'a mut SchemaTracker,
    pub servers: &'a mut LiveCatalogs,
    /// The TABLE_MAP event that precedes the rows.
    pub map: &'a TableMap,
    pub name: &'a TableName,
    pub target: &'a TableName,
    pub at: &'a BinlogPosition,
}

impl DefinitionResolver<'_> {
    /// Returns a definition that matches the table map, and tracks it. Tries the tracked definition (or,
    /// without one, the source's current one), the target's, and finally the metadata in the event. A tracked
    /// definition that came from the binlog is only retried with other character sets.
    pub(super) async fn resolve(&mut self) -> Result<TableModel, Failure> {
        let Self { map, name, target, at, .. } = *self;
        self.reconcile_given_definition().await?;

        let mut misfit = None;
        if let Some(mut stored) = self.tracker.get(name).cloned() {
            if map.columns.iter().any(|c| c.charset.is_some()) {
                // The event has the character sets, so the database default is not needed.
                stored.charset.clear();
            }
            let model = stored.model()?;
            reject_system_versioned(&model)?;
            match model.verify_against(map) {
                Ok(()) if stored.merge.unchecked => {
                    self.check_unambiguous_columns(&model).await?;
                    self.tracker.confirm(stored);
                    return Ok(model);
                }
                Ok(()) => return Ok(model),
                // A definition that came from the binlog must match, because there is no better one.
                Err(error) if stored.known_gtids.is_empty() && stored.known_file.is_empty() => {
                    if let Some((stored, model)) = self.retry_with_current_charsets(stored).await? {
                        self.tracker.confirm(stored);
                        return Ok(model);
                    }
                    return Err(definition_mismatch_error(name, at, &error));
                }
                Err(error) => misfit = Some(error),
            }
        }

        if misfit.is_none()
            && let Some(stored) = self.servers.source_definition(name).await?
        {
            let model = stored.model()?;
            reject_system_versioned(&model)?;
            match model.verify_against(map) {
                Ok(()) => {
                    self.check_unambiguous_columns(&model).await?;
                    self.tracker.confirm(stored);
                    return Ok(model);
                }
                Err(error) => misfit = Some(error),
            }
        }

        // The source has altered or dropped the table since, but the target still has the definition of this
        // position.
        let on_target = self.servers.target.read_definition(target).await?;
        if let Some(on_target) = &on_target
            && let Some(create) = self.tracker.rules.definition_from_target(name, on_target)?
        {
            let stored = StoredTable::from_create(name, create);
            let model = stored.model()?;
            match model.verify_against(map) {
                Ok(()) => {
                    self.tracker.confirm(stored);
                    return Ok(model);
                }
                Err(error) => {
                    misfit.get_or_insert(error);
                }
            }
        }

        // Neither server has the definition of this position, but the event may have full metadata.
        if let Some(create) = create_table_from_map(map, charset_of_collation) {
            let stored = StoredTable::from_create(name, create);
            let model = stored.model()?;
            model.verify_against(map).map_err(|error| definition_mismatch_error(name, at, &error))?;
            self.tracker.confirm(stored);
            return Ok(model);
        }

        Err(match misfit {
            Some(error) => definition_mismatch_error(name, at, &error),
            None if on_target.is_some() => definition_mismatch_error(
                name,
                at,
                &"the source no longer has the table, and the task's rules have changed its definition on the target",
            ),
            None => Failure::new(
                Code::TargetTableMissing,
                format!(
                    "cannot apply the changes of {name} at {}: the table exists neither on the source \
                     nor, as {target}, on the target",
                    at.text()
                ),
            )
            .workaround(
                "If the source has dropped the table since, exclude the table with `block-allow-list`. If the source has \
                 renamed it, create the table on the target under its previous name, then run `resume-task`.",
            )
            .without_skip(),
        })
    }

    /// Gives a definition from `binlog-schema update` the column types of its first row event. The user may have
    /// specified the wider types of the target. A definition that cannot be reconciled stays unchanged.
    async fn reconcile_given_definition(&mut self) -> Result<(), Failure> {
        let Self { map, name, .. } = *self;
        let Some(given) = self.tracker.get(name).filter(|t| t.replaced.is_some()).cloned() else {
            return Ok(());
        };
        let model = given.model()?;
        if model.verify_against(map).is_ok() {
            self.tracker.confirm(StoredTable { replaced: None, ..given });
            return Ok(());
        }

        let mut references = Vec::from_iter(given.replaced_model()?);
        references.extend(self.servers.source_model(name).await?);
        let is_narrower = |logged: &Column, given: &Column| ColumnFit::between(logged, given).is_ok();
        if let Some(model) = model.with_logged_types(map, &references, charset_of_collation, is_narrower) {
            let stored = StoredTable::from_create(name, model.to_create());
            if stored.model()?.verify_against(map).is_ok() {
                info!(table = %name, "adapted the definition from binlog-schema to the column types in the binlog");
                self.tracker.confirm(stored);
            }
        }
        Ok(())
    }

    /// Retries a definition with the table's current character set on the source, then on the target, and
    /// returns the first variant whose column sizes match. The database may have had another default when the
    /// table was created.
    async fn retry_with_current_charsets(
        &mut self,
        stored: StoredTable,
    ) -> Result<Option<(StoredTable, TableModel)>, Failure> {
        if stored.charset.is_empty() {
            return Ok(None);
        }

        let on_source = self.servers.source_model(&stored.name()).await?.and_then(|model| model.charset);
        let is_converted = self.tracker.rules.transform.config().charset.is_some();
        let on_target = if is_converted {
            None
        } else {
            self.servers.target.read_model(self.target).await?.and_then(|model| model.charset)
        };
        for charset in on_source.into_iter().chain(on_target) {
            let other = StoredTable { charset, ..stored.clone() };
            let model = other.model()?;
            if model.verify_against(self.map).is_ok() {
                return Ok(Some((other, model)));
            }
        }
        Ok(None)
    }

    /// Fails if the rows match both `model` and the target's table, but the two differ in column names, order
    /// or members.
    ///
    /// The source's current definition may be newer than the rows. If columns of equal type have been renamed
    /// or reordered since, only the target shows it, unless the events have column names.
    async fn check_unambiguous_columns(&mut self, model: &TableModel) -> Result<(), Failure> {
        let Self { map, name, target, at, .. } = *self;
        if map.columns.iter().all(|c| c.name.is_some()) {
            return Ok(());
        }

        let Some(other) = self.servers.target.read_model(target).await? else { return Ok(()) };
        let other = self.tracker.without_extracted(name, other)?;
        let rules = &self.tracker.rules;
        let expected = rules.transform.rule_for(name).apply(model);
        let has_same_columns = other
            .columns
            .iter()
            .zip(&expected.columns)
            .all(|(a, b)| a.is_named(&b.name) && same_members(a, b));

        // A table that a rule has changed never matches the event, so it is compared with the rule's result instead.
        let fits_target = if rules.reshapes(name)? {
            has_same_types(&rules.comparable_source(name, model)?, &rules.comparable_target(name, &other)?)
        } else {
            other.verify_against(map).is_ok()
        };
        if has_same_columns || !fits_target {
            return Ok(());
        }

        Err(Failure::new(
            Code::ColumnCountMismatch,
            format!(
                "cannot tell which definition of {} applies: the source's columns differ in names, order \
                 or ENUM/SET members from {target} on the target, and the rows at {} fit both tables",
                model.name,
                at.text()
            ),
        )
        .workaround(format!(
            "Give the target table the columns that the source table had at this position and run \
             `resume-task`. To copy the table again instead, {}.",
            reload_table_steps(name)
        )))
    }

    /// Fills in the character sets that the definition leaves open, and the collations of utf8mb4 columns in unique keys.
    /// Safe mode needs those to tell whether the target's keys are coarser.
    pub(super) async fn complete_charsets(&mut self, model: &mut TableModel) -> Result<(), Failure> {
        self.add_charsets(model).await?;

        let lacks_collation = |name: &str| {
            model
                .column(name)
                .is_some_and(|c| c.collation.is_none() && c.charset.as_deref() == Some("utf8mb4"))
        };
        let needs_collations = model
            .unique_keys()
            .flat_map(|key| &key.parts)
            .filter_map(|part| part.column.as_deref())
            .any(lacks_collation);
        if needs_collations {
            *model = self.add_collations(model.clone()).await?;
        }
        Ok(())
    }

    /// Sets the character sets of text columns from the event, or else from the source.
    ///
    /// A definition from the binlog may inherit the database's default. That default can differ on the
    /// target, which would then misinterpret the bytes.
    async fn add_charsets(&mut self, model: &mut TableModel) -> Result<(), Failure> {
        let Self { map, name, .. } = *self;
        for (column, logged) in model.columns.iter_mut().zip(&map.columns) {
            if column.ty.kind.is_text()
                && let Some(charset) = logged.charset.and_then(charset_of_collation)
                && charset != "binary"
            {
                column.charset = Some(charset.to_owned());
            }
        }

        let unknown = |column: &Column| column.ty.kind.is_text() && column.charset.is_none();
        if !model.columns.iter().any(unknown) {
            return Ok(());
        }

        let on_source = self.servers.source_model(name).await?;
        let current_charset = |column: &Column| on_source.as_ref()?.column(&column.name)?.charset.clone();
        let database_charset = || self.tracker.charset(&name.schema).map(str::to_owned);

        // Each candidate is a separate model, because a character set can change a type: with `binary`, a VARCHAR
        // becomes a VARBINARY.
        let mut as_current = model.clone();
        as_current.inherit_charsets(|column| current_charset(column).or_else(database_charset));
        let mut as_created = model.clone();
        as_created.inherit_charsets(|column| database_charset().or_else(|| current_charset(column)));

        // The table may have been converted since. The column sizes show which character set applies.
        let was_converted = as_current.verify_against(map).is_err() && as_created.verify_against(map).is_ok();
        *model = if was_converted { as_created } else { as_current };
        Ok(())
    }

    /// Returns `model` with its collations filled in if the table has expression filters or a row condition,
    /// which must compare strings as the source does.
    pub(super) async fn model_for_filters(&mut self, model: &TableModel) -> Result<TableModel, Failure> {
        let rules = &self.tracker.rules;
        let has_filters = rules.expressions.filter_names(self.name).next().is_some();
        if !has_filters && rules.transform.condition_for(self.name).is_none() {
            return Ok(model.clone());
        }
        self.add_collations(model.clone()).await
    }

    /// Fills in missing collations from the source's current definition, for columns whose character set is
    /// unchanged.
    async fn add_collations(&mut self, mut model: TableModel) -> Result<TableModel, Failure> {
        let name = self.name;
        let unknown = |c: &Column| c.ty.kind.has_charset() && c.collation.is_none();
        if !model.columns.iter().any(unknown) {
            return Ok(model);
        }

        let Some(on_source) = self.servers.source_model(name).await? else { return Ok(model) };
        for column in model.columns.iter_mut().filter(|c| unknown(c)) {
            let Some(shown) = on_source.column(&column.name).filter(|c| c.ty.kind.has_charset()) else {
                continue;
            };
            if let Some(charset) = shown.charset.as_deref()
                && column.charset.as_deref().is_none_or(|c| c == charset)
            {
                let collation = shown.collation.as_deref();
                column.collation = collation.or_else(|| default_collation(charset)).map(str::to_owned);
                column.charset = Some(charset.to_owned());
            }
        }
        Ok(model)
    }
}

/// Returns whether two tables have columns of the same kinds in the same positions, whatever their names.
fn has_same_types(a: &TableModel, b: &TableModel) -> bool {
    a.columns.len() == b.columns.len()
        && a.columns.iter().zip(&b.columns).all(|(a, b)| a.ty.kind == b.ty.kind)
}

/// Returns whether the ENUM or SET members that both columns have are in the same positions. Other types
/// always match.
fn same_members(a: &dm_schema::Column, b: &dm_schema::Column) -> bool {
    !matches!(b.ty.kind, TypeKind::Enum | TypeKind::Set) || a.ty.members_agree(&b.ty)
}

fn definition_mismatch_error(
    name: &TableName,
    at: &BinlogPosition,
    error: &dyn std::fmt::Display,
) -> Failure {
    Failure::new(
        Code::ColumnCountMismatch,
        format!("the definition of table {name} does not match its row events at {}", at.text()),
    )
    .cause(error)
    .workaround(format!(
        "{} To copy the table again instead, {}.",
        tracked_definition_advice(name),
        reload_table_steps(name)
    ))
}
