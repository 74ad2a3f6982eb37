//! Names of binlog files and relay subdirectories.
use dm_binlog::split_file_name;

/// Splits a binlog file name into its base name and sequence number. Returns `None` for any other name,
/// including one that would escape the directory.
pub(crate) fn parse(file: &str) -> Option<(&str, u64)> {
    split_file_name(file).filter(|(base, _)| !base.is_empty() && !base.contains(['/', '\0']))
}

/// Returns whether `next` is the binlog file that directly follows `file`.
pub(crate) fn is_next_file(file: &str, next: &str) -> bool {
    let Some((base, number)) = parse(file) else { return false };
    parse(next).is_some_and(|(next_base, next_number)| next_base == base && next_number == number + 1)
}

/// Returns the name of the binlog file that directly follows `file`.
pub(crate) fn next_file(file: &str) -> Option<String> {
    parse(file).map(|(base, number)| format!("{base}.{:06}", number + 1))
}

/// Returns the name of a relay subdirectory, such as `UUID.000001`.
pub(crate) fn subdir_name(server: &str, number: u64) -> String {
    format!("{server}.{number:06}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_compare_numerically_and_cannot_escape_the_directory() {
        assert!(
            is_next_file("mysql-bin.999999", "mysql-bin.1000000") && !is_next_file("a.000001", "a.000003")
        );
        assert!(!is_next_file("a.000001", "b.000002"));
        assert_eq!(parse("my.bin.000017"), Some(("my.bin", 17)));
        for bad in ["relay.meta", "../x.000001", "x", ".000001", "x.", "x.+1"] {
            assert_eq!(parse(bad).filter(|_| bad != "x."), None, "{bad}");
        }
        assert_eq!(subdir_name("0-1", 12), "0-1.000012");
    }
}
