//! Buffers the suspect rows of one read, on disk if there are many, so that a chunk need not be read repeatedly.
use std::{
    io::{self, BufReader, BufWriter, Read, Seek, Write},
    path::Path,
};

use dm_schema::diff::{RowHash, Side};
use tempfile::SpooledTempFile;

use super::{
    read::RowSink,
    suspects::{Selection, Suspects},
};
use crate::session::Values;

/// Rows are partitioned by this many leading bits of their identity.
const PARTITION_BITS: u32 = 6;
const PARTITION_SHIFT: u32 = u128::BITS - PARTITION_BITS;
/// A larger partition moves to a file.
const PARTITION_MEMORY_BYTES: usize = 64 << 10;
/// Stands for the target in place of a shard's index, and for NULL in place of a length.
const ABSENT: u32 = u32::MAX;
/// The size of a stored row's two hashes, its side and its number of values.
const ROW_HEADER_BYTES: usize = 40;

struct Partition {
    file: BufWriter<SpooledTempFile>,
    rows: u64,
    bytes: u64,
}

/// The selected rows of all sides. If they exceed the limit, the last partitions are left to the next read.
pub(super) struct SuspectSpool<'a> {
    selection: Selection<'a>,
    partitions: Vec<Partition>,
    free_bytes: i64,
    /// The first write error, which [`Self::load`] returns.
    error: Option<io::Error>,
}

impl<'a> SuspectSpool<'a> {
    /// Creates a spool whose unnamed files in `directory` take about `max_bytes`, or one partition if that is larger.
    pub(super) fn new(selection: Selection<'a>, directory: &Path, max_bytes: u64) -> Self {
        let partition = |_| Partition {
            file: BufWriter::new(SpooledTempFile::new_in(PARTITION_MEMORY_BYTES, directory)),
            rows: 0,
            bytes: 0,
        };
        Self {
            selection,
            partitions: (0..1 << PARTITION_BITS).map(partition).collect(),
            free_bytes: max_bytes as i64,
            error: None,
        }
    }

    /// Returns whether the spool has the selected rows with this identity.
    pub(super) fn covers(&self, identity: u128) -> bool {
        partition_of(identity) < self.partitions.len()
    }

    /// Returns the rows from the identity `from` on, as far as the spool has them and they fit into memory.
    pub(super) fn load(&mut self, from: u128) -> io::Result<Suspects> {
        if let Some(error) = self.error.take() {
            return Err(error);
        }

        let mut suspects = Suspects::default();
        let mut next = partition_of(from);
        while suspects.has_room()
            && let Some(partition) = self.partitions.get_mut(next)
        {
            partition.file.rewind()?;
            let mut reader = BufReader::new(partition.file.get_mut());
            for _ in 0..partition.rows {
                let (side, hash, values) = read_row(&mut reader)?;
                if hash.identity >= from {
                    suspects.add(side, hash, values);
                }
            }
            next += 1;
        }

        if suspects.cutoff.is_none() && next < 1 << PARTITION_BITS {
            suspects.cutoff = Some((next as u128) << PARTITION_SHIFT);
        }
        Ok(suspects)
    }
}

impl RowSink for SuspectSpool<'_> {
    const INSPECTS: bool = true;

    fn wants(&self, identity: u128) -> bool {
        self.error.is_none() && self.covers(identity) && self.selection.contains(identity)
    }

    fn add(&mut self, side: Side, hash: RowHash, values: &Values) {
        let partition = &mut self.partitions[partition_of(hash.identity)];
        self.error = write_row(&mut partition.file, side, hash, values).err();

        let value_bytes: usize = values.iter().map(|value| 4 + value.as_ref().map_or(0, Vec::len)).sum();
        let bytes = ROW_HEADER_BYTES + value_bytes;
        partition.rows += 1;
        partition.bytes += bytes as u64;
        self.free_bytes -= bytes as i64;

        // The first partition with rows always stays, so that each read makes progress.
        while self.free_bytes < 0 && self.partitions.iter().rev().skip(1).any(|earlier| earlier.rows > 0) {
            self.free_bytes += self.partitions.pop().map_or(0, |dropped| dropped.bytes as i64);
        }
    }
}

fn partition_of(identity: u128) -> usize {
    (identity >> PARTITION_SHIFT) as usize
}

fn write_row(out: &mut impl Write, side: Side, hash: RowHash, values: &Values) -> io::Result<()> {
    let shard = if let Side::Shard(shard) = side { shard as u32 } else { ABSENT };
    out.write_all([hash.identity, hash.row].map(u128::to_le_bytes).as_flattened())?;
    out.write_all([shard, values.len() as u32].map(u32::to_le_bytes).as_flattened())?;
    for value in values {
        out.write_all(&value.as_ref().map_or(ABSENT, |value| value.len() as u32).to_le_bytes())?;
        out.write_all(value.as_deref().unwrap_or_default())?;
    }
    Ok(())
}

fn read_row(input: &mut impl Read) -> io::Result<(Side, RowHash, Values)> {
    let hash = RowHash {
        identity: u128::from_le_bytes(read_array(input)?),
        row: u128::from_le_bytes(read_array(input)?),
    };
    let side = read_number(input)?.map_or(Side::Target, Side::Shard);

    let mut values = vec![None; read_number(input)?.unwrap_or(0)];
    for value in &mut values {
        if let Some(length) = read_number(input)? {
            input.read_exact(value.insert(vec![0; length]))?;
        }
    }
    Ok((side, hash, values))
}

fn read_number(input: &mut impl Read) -> io::Result<Option<usize>> {
    let number = u32::from_le_bytes(read_array(input)?);
    Ok((number != ABSENT).then_some(number as usize))
}

fn read_array<const N: usize>(input: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes).map(|()| bytes)
}

#[cfg(test)]
mod tests {
    use super::{super::suspects::Buckets, *};

    #[test]
    fn every_row_is_loaded_once_with_both_sides_although_memory_and_disk_are_too_small() {
        let (directory, buckets) = (tempfile::tempdir().unwrap(), Buckets(vec![true]));
        // The first 20 identities share a partition that exceeds the memory.
        let identities: Vec<u128> = (0..20).chain((1..64).map(|n| n << PARTITION_SHIFT)).collect();
        let values = vec![Some(vec![7; 1 << 19]), None, Some(Vec::new()), Some(b"4".to_vec())];
        let (mut next, mut reads, mut loads, mut seen) = (Some(0), 0, 0, Vec::new());
        while let Some(from) = next {
            let mut spool =
                SuspectSpool::new(Selection::Buckets { buckets: &buckets, from }, directory.path(), 32 << 20);
            for side in [Side::Shard(3), Side::Target] {
                for &identity in identities.iter().rev() {
                    if spool.wants(identity) {
                        spool.add(side, RowHash { identity, row: 1 }, &values);
                    }
                }
            }
            while let Some(from) = next.filter(|from| spool.covers(*from)) {
                let suspects = spool.load(from).unwrap();
                for (identity, rows) in &suspects.rows {
                    assert_eq!(
                        Vec::from_iter(rows.iter().map(|row| (row.side, row.flags))),
                        [(Side::Shard(3), 4), (Side::Target, 4)]
                    );
                    assert!(rows.iter().all(|row| row.values == values[..3]));
                    seen.push(*identity);
                }
                (next, loads) = (suspects.cutoff, loads + 1);
            }
            reads += 1;
        }
        assert_eq!(seen, identities);
        assert!(reads == 3 && loads > 6, "{reads} reads, {loads} loads");
    }
}
