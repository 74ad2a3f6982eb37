//! By which definition rows are read: one that fits them, wherever it is still known.
use dm_binlog::{BinlogPosition, TableMap};
use dm_proto::error::Code;
use dm_schema::{Column, TableModel, TableName, TypeKind, charset::default_collation, create_from_events};

use super::{catalog::Catalog, compatibility::without_history, servers::Servers};
use crate::{checkpoint::stored::StoredTable, failure::Failure, transaction::text::charset_of};

/// Looks for the definition by which rows of one table are read.
pub struct RowDefinitions<'a> {
    pub catalog: &'a mut Catalog,
    pub servers: &'a mut Servers,
    /// What the source logs of the table beside the rows.
    pub map: &'a TableMap,
    pub name: &'a TableName,
    pub target: &'a TableName,
    pub at: &'a BinlogPosition,
}

impl RowDefinitions<'_> {
    /// A definition that fits the map: the stored one, else the source's present one, else the target's.
    pub async fn find(&mut self) -> Result<TableModel, Failure> {
        let Self { map, name, target, at, .. } = *self;
        let mut misfit = None;
        if let Some(mut stored) = self.catalog.get(name).cloned() {
            if map.columns.iter().any(|c| c.charset.is_some()) {
                // The events say it themselves.
                stored.charset.clear();
            }
            let model = stored.model()?;
            without_history(&model)?;
            match model.verify_against(map) {
                Ok(()) if stored.merge.unchecked => {
                    self.same_names(&model).await?;
                    self.catalog.confirm(stored);
                    return Ok(model);
                }
                Ok(()) => return Ok(model),
                // A definition that the stream itself gave has to fit; there is no better one.
                Err(error) if stored.known_gtids.is_empty() && stored.known_file.is_empty() => {
                    if let Some((stored, model)) = self.with_other_charset(stored).await? {
                        self.catalog.confirm(stored);
                        return Ok(model);
                    }
                    return Err(mismatch(name, at, &error));
                }
                Err(error) => misfit = Some(error),
            }
        }
        if misfit.is_none()
            && let Some(stored) = self.servers.at_source(name).await?
        {
            let model = stored.model()?;
            without_history(&model)?;
            match model.verify_against(map) {
                Ok(()) => {
                    self.same_names(&model).await?;
                    self.catalog.confirm(stored);
                    return Ok(model);
                }
                Err(error) => misfit = Some(error),
            }
        }
        // The source has changed or dropped it since; the target still has it as it was here.
        if let Some(create) = self.servers.target.read(target).await? {
            let stored = StoredTable::of(name, create);
            let model = stored.model()?;
            match model.verify_against(map) {
                Ok(()) => {
                    self.catalog.confirm(stored);
                    return Ok(model);
                }
                Err(error) => misfit = Some(misfit.unwrap_or(error)),
            }
        }
        // Nobody has it any more as it was here, but the events may say it themselves.
        if let Some(create) = create_from_events(map, charset_of) {
            let stored = StoredTable::of(name, create);
            let model = stored.model()?;
            model.verify_against(map).map_err(|error| mismatch(name, at, &error))?;
            self.catalog.confirm(stored);
            return Ok(model);
        }
        Err(match misfit {
            Some(error) => mismatch(name, at, &error),
            None => Failure::new(
                Code::TargetTableMissing,
                format!(
                    "{name} has changes at {} and exists neither at the source nor, as {target}, at the target",
                    at.text()
                ),
            ),
        })
    }

    /// The default character set of its database may have been another one when the table was made: the sizes of the columns
    /// tell, and one of those that the table has now fits them.
    async fn with_other_charset(
        &mut self,
        stored: StoredTable,
    ) -> Result<Option<(StoredTable, TableModel)>, Failure> {
        if stored.charset.is_empty() {
            return Ok(None);
        }
        let now = self.servers.source_model(&stored.name()).await?.and_then(|model| model.charset);
        let there = self.servers.target.model(self.target).await?.and_then(|model| model.charset);
        for charset in now.into_iter().chain(there) {
            let other = StoredTable { charset, ..stored.clone() };
            let model = other.model()?;
            if model.verify_against(self.map).is_ok() {
                return Ok(Some((other, model)));
            }
        }
        Ok(None)
    }

    /// The source's definition is of now, the rows may be older. Where columns of equal types have changed their names or
    /// places since, only the target still says so, unless the events name the columns themselves.
    async fn same_names(&mut self, model: &TableModel) -> Result<(), Failure> {
        let Self { map, name, target, at, .. } = *self;
        if map.columns.iter().all(|c| c.name.is_some()) {
            return Ok(());
        }
        let Some(other) = self.servers.target.model(target).await? else { return Ok(()) };
        let other = self.catalog.without_extracted(name, other)?;
        let same =
            other.columns.iter().zip(&model.columns).all(|(a, b)| a.is_named(&b.name) && same_members(a, b));
        if same || other.verify_against(map).is_err() {
            return Ok(());
        }
        Err(Failure::new(
            Code::ColumnCountMismatch,
            format!(
                "columns of {} have other names, places or members now than those of {target} at the target, and the rows at {} fit both",
                model.name,
                at.text()
            ),
        )
        .workaround(
            "Please give the target's table the columns that the source's had at this position, or load the table anew.",
        ))
    }

    /// Fills in the character sets that the definition leaves open, and the collations of utf8mb4 columns in unique keys.
    /// Safe mode needs those to tell whether the target's keys are coarser.
    pub async fn complete_charsets(&mut self, model: &mut TableModel) -> Result<(), Failure> {
        self.add_charsets(model).await?;
        let is_open = |name: &str| {
            model
                .column(name)
                .is_some_and(|c| c.collation.is_none() && c.charset.as_deref() == Some("utf8mb4"))
        };
        let has_open_key = model
            .unique_keys()
            .flat_map(|key| &key.parts)
            .filter_map(|part| part.column.as_deref())
            .any(is_open);
        if has_open_key {
            *model = self.add_collations(model.clone()).await?;
        }
        Ok(())
    }

    /// A definition from the binlog may leave the character set to the schema, whose default may be another one at the
    /// target: the bytes would be taken for other characters. What the event says counts, else what the source says.
    async fn add_charsets(&mut self, model: &mut TableModel) -> Result<(), Failure> {
        let Self { map, name, .. } = *self;
        let logged = |at: usize| map.columns.get(at)?.charset.and_then(charset_of);
        for (at, column) in model.columns.iter_mut().enumerate().filter(|(_, c)| c.ty.kind.is_text()) {
            if let Some(charset) = logged(at).filter(|c| *c != "binary") {
                column.charset = Some(charset.to_owned());
            }
        }
        let unknown = |column: &Column| column.ty.kind.is_text() && column.charset.is_none();
        if !model.columns.iter().any(unknown) {
            return Ok(());
        }
        let now = self.servers.source_model(name).await?;
        let of_table = |column: &Column| now.as_ref()?.column(&column.name)?.charset.clone();
        let schema = self.catalog.charset(&name.schema).map(str::to_owned);
        let filled = |first: &dyn Fn(&Column) -> Option<String>,
                      second: &dyn Fn(&Column) -> Option<String>| {
            let mut filled = model.clone();
            // Where it is `binary`, a VARCHAR is a VARBINARY.
            filled.inherit_charsets(|column| first(column).or_else(|| second(column)));
            filled
        };
        // The table may have been converted since: the sizes of its columns tell.
        let as_now = filled(&of_table, &|_| schema.clone());
        let as_made = filled(&|_| schema.clone(), &of_table);
        let fits = as_now.verify_against(map).is_ok() || as_made.verify_against(map).is_err();
        *model = if fits { as_now } else { as_made };
        Ok(())
    }

    /// Expression filters compare strings as the source does. A definition from the binlog may not name a collation; then
    /// what the source says now counts, where the character set is the same.
    pub async fn with_collations(&mut self, model: &TableModel) -> Result<TableModel, Failure> {
        if self.catalog.rules.expressions.about(self.name).next().is_none() {
            return Ok(model.clone());
        }
        self.add_collations(model.clone()).await
    }

    async fn add_collations(&mut self, mut model: TableModel) -> Result<TableModel, Failure> {
        let name = self.name;
        let unknown = |c: &Column| c.ty.kind.has_charset() && c.collation.is_none();
        if !model.columns.iter().any(unknown) {
            return Ok(model);
        }
        let Some(now) = self.servers.source_model(name).await? else { return Ok(model) };
        for column in model.columns.iter_mut().filter(|c| unknown(c)) {
            let Some(shown) = now.column(&column.name).filter(|c| c.ty.kind.has_charset()) else { continue };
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

/// A member of ENUM or SET has the same number in both lists, as far as both go.
fn same_members(a: &dm_schema::Column, b: &dm_schema::Column) -> bool {
    !matches!(b.ty.kind, TypeKind::Enum | TypeKind::Set) || a.ty.members_agree(&b.ty)
}

fn mismatch(name: &TableName, at: &BinlogPosition, error: &dm_schema::ModelError) -> Failure {
    Failure::new(
        Code::ColumnCountMismatch,
        format!("the definition of {name} does not fit its rows at {}", at.text()),
    )
    .cause(error)
    .workaround("Please load the table anew, or start after the change of its definition.")
}
