//! Converts the unfinished load of an earlier release, whose chunks are conditions without a last key.
//!
//! Finished chunks are kept. An unfinished chunk may have any of its rows on the target, so its table continues with
//! REPLACE. If that is unsafe, the table starts again.
use std::{collections::BTreeMap, sync::Arc};

use dm_schema::{TableName, quote_identifier};
use dm_table_state::Consent;
use dm_target::{ChunkMark, ChunkState};
use dm_worker_core::{
    context::foreign_key_checks, rules::Rules, tables::parse_definition, target_server::TargetCatalog,
};
use dm_worker_db::{failure::Failure, source::connect_for_scan};
use dm_worker_scan::{KeyBound, KeyRange, SplitKey, list_tables};

use crate::{
    attempt::Load,
    destroy::{drop_table, stored_facts},
    errors::{missing_chunks_error, protected_table_error},
    ledger::ranges::{RangeKey, Ranges},
    manifest::{LoadManifest, ManifestTable, logs_full_row_images},
    overwrite::is_replace_safe,
};

/// Fills the ledger from the manifest and the chunks of an earlier release.
pub(super) async fn upgrade(
    load: &Load<'_>,
    rules: &Rules,
    mut manifest: LoadManifest,
    chunks: &[ChunkState],
) -> Result<(), Failure> {
    let Load { context, ledger, .. } = *load;
    let mut conn = connect_for_scan(&context.source).await?;
    let sizes: BTreeMap<_, _> =
        list_tables(&mut conn).await?.into_iter().map(|size| (size.name.clone(), size)).collect();
    let mut targets = TargetCatalog::new(context);
    let foreign_keys = targets.foreign_keys().await?;
    let has_full_images =
        logs_full_row_images(context) && manifest.snapshots.iter().all(|point| point.full_row_images);

    ledger.replace(None, chunks);
    for mut entry in manifest.tables.extract_if(.., |entry| !entry.dropped).collect::<Vec<_>>() {
        let source = entry.source();
        let target = entry.target();
        let old = entry.own_chunks(chunks);
        if old.len() as u64 != entry.end_chunk - entry.first_chunk {
            return Err(missing_chunks_error(&source));
        }

        if let Some(size) = sizes.get(&source) {
            entry.rows = size.rows;
            entry.row_bytes = size.row_bytes;
            manifest.databases.read_if_missing(&mut conn, &source.schema, &target.schema).await?;
        }
        if entry.must_empty && entry.created_by_load {
            // The manifest already has the definition with which the earlier release was about to recreate the table.
            let permit = stored_facts(&entry).permit(Consent::Load);
            let permit = permit.map_err(|obstacle| protected_table_error(&entry, "DROP", &obstacle))?;
            drop_table(context, load.attachment, &permit).await?;
        }

        let model = parse_definition(&entry.create, &source)?;
        if entry.must_empty || old.iter().all(|chunk| chunk.batches == 0) {
            ledger.insert(ManifestTable { changes_during_read: false, ..entry });
        } else if old.iter().all(|chunk| chunk.done) {
            let rows = old.iter().map(|chunk| chunk.rows).sum();
            let progress = ChunkProgress { is_done: true, rows };
            ledger.insert_with(entry, |ranges| with_progress(ranges, &source, Vec::new(), &[progress]));
        } else {
            let can_replace = has_full_images
                && (entry.may_empty || entry.replaces)
                && !foreign_key_checks(&context.subtask)
                && !foreign_keys.iter().any(|key| key.child == target || key.parent == target)
                && targets
                    .read_model(&target)
                    .await?
                    .is_some_and(|found| is_replace_safe(&model, &found, entry.created_by_load));
            let key = RangeKey::of(&model).filter(|key| can_replace && key.key.is_ordered);
            let bounds = key.as_ref().and_then(|key| parse_bounds(&key.key, old));
            entry.replaces |= bounds.is_some();
            ledger.insert_with(entry, |ranges| match bounds {
                Some(bounds) => {
                    ranges.key = key.map(Arc::new);
                    let progress =
                        old.iter().map(|chunk| ChunkProgress { is_done: chunk.done, rows: chunk.rows });
                    with_progress(ranges, &source, bounds, &Vec::from_iter(progress))
                }
                // The table cannot continue. Record one started chunk without a key, which makes the load reset the
                // table.
                None => {
                    with_progress(ranges, &source, Vec::new(), &[ChunkProgress { is_done: false, rows: 0 }])
                }
            });
        }
    }

    manifest.databases.read_remaining(&mut conn, |schema| rules.databases_to_create(schema)).await?;
    let header = &mut ledger.lock().header;
    *header = LoadManifest { has_ranges: true, last_copy_id: header.last_copy_id, ..manifest };
    Ok(())
}

/// What an earlier release has recorded about a chunk.
struct ChunkProgress {
    is_done: bool,
    rows: u64,
}

/// Splits a table at `bounds`, and marks all chunks as started.
fn with_progress(
    ranges: &mut Ranges,
    table: &TableName,
    bounds: Vec<KeyBound>,
    progress: &[ChunkProgress],
) -> Vec<ChunkState> {
    ranges.split_tail(bounds);
    let mut records = Vec::from_iter(ranges.chunks.iter().map(|chunk| ranges.record(table, chunk)));
    for (record, &ChunkProgress { is_done, rows }) in records.iter_mut().zip(progress) {
        record.batches = 1;
        record.done = is_done;
        record.rows = if is_done { rows } else { 0 };
        let mark = ChunkMark { chunk: record.chunk.id, batch_index: 0, last: is_done, rows: record.rows };
        ranges.advance(&mark, None);
    }
    records
}

/// Extracts the upper bounds from the conditions of consecutive chunks. Returns `None` unless the bounds reproduce
/// the conditions exactly.
fn parse_bounds(key: &SplitKey, chunks: &[ChunkState]) -> Option<Vec<KeyBound>> {
    let (last, bounded) = chunks.split_last()?;
    let mut remaining = KeyRange::full(key.clone());
    let mut bounds = Vec::new();
    for chunk in bounded {
        let condition = std::str::from_utf8(&chunk.chunk.bounds).ok()?;
        let literal = |name: &str| {
            let (_, rest) = condition.rsplit_once(&format!("{} <", quote_identifier(name)))?;
            let literal = rest.trim_start_matches(['=', ' ']).split(" OR ").next()?.trim_end_matches(')');
            // Earlier releases kept the leading zeros of ZEROFILL in a bound. Such a bound is not reused.
            let has_leading_zero = matches!(literal.as_bytes(), [b'0', b'0'..=b'9', ..]);
            if has_leading_zero { None } else { Some(literal.to_owned()) }
        };
        let bound = KeyBound(key.column_names().map(literal).collect::<Option<_>>()?);

        let (range, rest) = remaining.split_at(bound.clone());
        if range.where_clause() != condition {
            return None;
        }
        bounds.push(bound);
        remaining = rest;
    }
    (remaining.where_clause().as_bytes() == last.chunk.bounds).then_some(bounds)
}
