//! Identifies target tables regardless of letter case.
use dm_schema::TableName;
use xxhash_rust::xxh3::xxh3_64;

/// Returns the case-insensitive hash by which the target protocol identifies a table.
pub fn table_number(target: &TableName) -> u64 {
    let name = target.folded();
    xxh3_64(format!("{}\0{}", name.schema, name.table).as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_has_one_number_in_any_case() {
        assert_eq!(table_number(&TableName::new("D", "t")), table_number(&TableName::new("d", "T")));
        assert_ne!(table_number(&TableName::new("d", "t")), table_number(&TableName::new("dt", "")));
    }
}
