//! Writes rows in the time zone that their stored generated columns need. See [`super::zone_search`].

use crate::{
    model::TypeKind,
    row::{
        change::RowImage,
        error::WriteError,
        writer::{predicate::push_key_condition, row_writer::RowWriter},
    },
};

impl RowWriter {
    /// Returns whether a stored generated column depends on the session's time zone. Each new row image then
    /// needs a UTC offset, from [`Self::known_offset`] or [`Self::offset_query`].
    pub fn needs_offsets(&self) -> bool {
        self.zone_search.is_some()
    }

    /// Returns the UTC offset, in minutes, in which a row must be written, if it can be found without a
    /// query.
    pub fn known_offset(&self, row: RowImage<'_, '_>) -> Option<i16> {
        let Some(search) = &self.zone_search else { return Some(0) };

        // The default of an omitted TIMESTAMP column is written in UTC, so the session must be in UTC too.
        let omits_timestamp = self.columns.iter().zip(row).any(|(plan, value)| {
            value.is_none() && plan.target_kind == TypeKind::Timestamp && !plan.excluded
        });
        if omits_timestamp { Some(0) } else { search.known_offset(row) }
    }

    /// Returns the SELECT that represents one numbered row in [`Self::offset_query`].
    pub fn offset_query_row(&self, number: usize, row: RowImage<'_, '_>) -> Result<String, WriteError> {
        let list = self.zone_search.as_ref().map(|search| search.select_list(row)).transpose()?;
        Ok(format!("SELECT {number} `dm row`, {}", list.unwrap_or_default()))
    }

    /// Returns a query that yields the number of each row and the UTC offset that reproduces its generated
    /// columns, or NULL. It must run on the target in UTC.
    pub fn offset_query(&self, rows: &[String]) -> String {
        let offset =
            self.zone_search.as_ref().map_or_else(|| "0".to_owned(), |search| search.offset_expression());
        format!("SELECT `dm row`, {offset} FROM ({}) changed", rows.join(" UNION ALL "))
    }

    /// Returns the error for a row whose generated columns no UTC offset reproduces.
    pub fn no_offset_error(&self, row: RowImage<'_, '_>) -> WriteError {
        let mut key = Vec::new();
        for &i in self.identity.iter().flatten() {
            let Some(Some(value)) = row.get(i) else { continue };
            if !key.is_empty() {
                key.extend_from_slice(b" AND ");
            }
            if let Err(error) = push_key_condition(&mut key, &self.columns[i], value) {
                return error.into();
            }
        }

        match &self.zone_search {
            Some(search) => search.not_found_error().with_row_key(&key),
            None => self.missing_column_error(0),
        }
    }

    /// Returns a writer whose statements need a session with this offset from UTC.
    #[must_use]
    pub fn with_offset(&self, minutes: i16) -> Self {
        let mut writer = self.clone();
        writer.offset = minutes;
        for plan in &mut writer.columns {
            plan.set_offset(minutes);
        }
        if let Some(keys) = &mut writer.coarse_keys {
            keys.set_offset(minutes);
        }
        writer
    }

    /// Returns the UTC offset, in minutes, of the session that must run this writer's statements.
    pub fn offset(&self) -> i16 {
        self.offset
    }
}
