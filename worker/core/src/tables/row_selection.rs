//! Decides which images of a row event match their table's row condition.
use dm_binlog::RowsEvent;
use dm_proto::error::Code;
use dm_schema::{BoundCondition, RowImage, TableName};
use dm_worker_db::{
    failure::Failure,
    source::{SourceCatalog, corrupt_event_failure},
};

use super::table::ReplicatedTable;
use crate::checkpoint::reload_table_steps;

/// The limits of one request to the source, which stay below the smallest `max_allowed_packet` in common use.
const MAX_REQUEST_QUERIES: usize = 200;
const MAX_REQUEST_BYTES: usize = 512 << 10;

/// The images of one row change that belong on the target. If only one image of an UPDATE does, the target gets an
/// INSERT or a DELETE.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SelectedImages {
    pub before: bool,
    pub after: bool,
}

impl SelectedImages {
    /// The selection of a table without a condition.
    pub const BOTH: Self = Self { before: true, after: true };

    /// Returns the before image and the after image, each only if it is selected.
    pub fn of<T>(self, before: Option<T>, after: Option<T>) -> (Option<T>, Option<T>) {
        (if self.before { before } else { None }, if self.after { after } else { None })
    }
}

/// Returns the selected images of each change of an event, or an empty list if the table has no condition.
///
/// The source decides the comparisons of text whose result under its collation is not known here.
pub async fn select_images(
    rows: &RowsEvent<'_>,
    table: &ReplicatedTable,
    source: &mut SourceCatalog,
) -> Result<Vec<SelectedImages>, Failure> {
    let Some(condition) = table.filter.condition() else { return Ok(Vec::new()) };
    let name = &table.source;

    let mut verdicts = Verdicts { condition, table: name, matches: Vec::new(), queries: Vec::new() };
    // The positions of the changes that would be written as an INSERT with missing values if they entered the selection.
    let mut partial_updates = Vec::new();
    {
        let mut cursor = rows.cursor(&table.hints);
        while let Some(row) =
            cursor.advance().map_err(|e| corrupt_event_failure(format!("rows of {name}"), e))?
        {
            let before = row.before.as_deref();
            let after = row.after.as_deref();
            if before.is_some() && after.is_some_and(|image| image.iter().any(Option::is_none)) {
                partial_updates.push(verdicts.matches.len() / 2);
            }
            verdicts.add(before)?;
            verdicts.add(after)?;
        }
    }

    let matches = verdicts.complete(source).await?;
    let (pairs, _) = matches.as_chunks::<2>();
    let selected = Vec::from_iter(pairs.iter().map(|&[before, after]| SelectedImages { before, after }));
    if partial_updates.into_iter().any(|change| selected[change].after && !selected[change].before) {
        let reason =
            "the row begins to match, and its image lacks columns; set binlog_row_image=FULL on the source";
        return Err(undecided_error(name, reason));
    }
    Ok(selected)
}

/// The results for the images of one event, each before image followed by its after image.
struct Verdicts<'a> {
    condition: &'a BoundCondition,
    table: &'a TableName,
    matches: Vec<bool>,
    /// The queries for the images that only the source can decide. Each returns a position in `matches`.
    queries: Vec<String>,
}

impl Verdicts<'_> {
    fn add(&mut self, image: Option<RowImage<'_, '_>>) -> Result<(), Failure> {
        let mut is_match = false;
        if let Some(image) = image {
            match self.condition.matches(image) {
                Ok(result) => is_match = result,
                Err(error) => {
                    let query = self.condition.source_query(self.matches.len(), image);
                    self.queries.push(query.ok_or_else(|| undecided_error(self.table, &error.to_string()))?);
                }
            }
        }
        self.matches.push(is_match);
        Ok(())
    }

    /// Sends the queries to the source, and returns the results of all images.
    async fn complete(mut self, source: &mut SourceCatalog) -> Result<Vec<bool>, Failure> {
        let message = format!("the source cannot evaluate the row condition of {} for a change", self.table);
        let mut pending = self.queries.as_slice();
        while !pending.is_empty() {
            let mut bytes = 0;
            let fitting = pending.iter().take(MAX_REQUEST_QUERIES).take_while(|query| {
                bytes += query.len();
                bytes <= MAX_REQUEST_BYTES
            });
            let (request, rest) = pending.split_at(fitting.count().max(1));
            pending = rest;

            let results = source.evaluate_conditions(&message, request.join(" UNION ALL ")).await?;
            if results.len() != request.len() {
                return Err(undecided_error(self.table, "the source has not returned a result for each row"));
            }
            for (position, is_match) in results {
                if let Some(result) = self.matches.get_mut(position) {
                    *result = is_match;
                }
            }
        }
        Ok(self.matches)
    }
}

fn undecided_error(table: &TableName, reason: &str) -> Failure {
    let message = format!("cannot apply the row condition of {table} to a change: {reason}");
    Failure::new(Code::ConditionUndecided, message)
        .workaround(format!("To copy the matching rows again, {}.", reload_table_steps(table)))
}
