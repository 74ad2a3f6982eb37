//! Parses the corpus files.
use dm_schema::SqlMode;

const FILES: [(&str, &str); 6] = [
    ("basics", include_str!("../../corpus/basics.txt")),
    ("create", include_str!("../../corpus/create.txt")),
    ("alter", include_str!("../../corpus/alter.txt")),
    ("keys", include_str!("../../corpus/keys.txt")),
    ("partitions", include_str!("../../corpus/partitions.txt")),
    ("objects", include_str!("../../corpus/objects.txt")),
];

/// A statement and its expected classification. Each test that includes this module uses only some fields.
#[allow(dead_code)]
pub(crate) struct Case {
    /// File and line.
    pub place: String,
    /// Statements that must have run before.
    pub setup: Vec<String>,
    /// Whether at least one server must accept the statement.
    pub demanded: bool,
    pub mode: SqlMode,
    /// Kinds and classes, one for each statement after splitting.
    pub kinds: Vec<String>,
    /// The table names of each statement after splitting.
    pub names: Vec<Vec<String>>,
    pub sql: String,
}

/// Returns the cases of all corpus files, in order.
pub(crate) fn corpus() -> Vec<Case> {
    FILES.iter().flat_map(|(file, text)| read(file, text)).collect()
}

/// Parses the cases of one corpus file.
fn read(file: &str, text: &str) -> Vec<Case> {
    let (mut setup, mut servers) = (Vec::new(), false);
    let mut cases = Vec::new();
    for (number, line) in text.lines().enumerate() {
        if line.is_empty() || line.starts_with("# ") {
            continue;
        }
        if let Some(head) = line.strip_prefix('@') {
            servers = head != "?";
            setup =
                if servers { head.split(";;").map(|s| s.trim().to_owned()).collect() } else { Vec::new() };
            setup.retain(|s| !s.is_empty());
            continue;
        }
        let parts: Vec<&str> = line.splitn(4, '|').map(str::trim).collect();
        let flag = |c| parts[0].contains(c);
        let bit = |c, bit| if flag(c) { bit } else { 0 };
        let bits = bit('A', SqlMode::ANSI_QUOTES) | bit('N', SqlMode::NO_BACKSLASH_ESCAPES);
        // A corpus line cannot contain a line break, so add the text that follows this line comment.
        let mut sql = parts[3].to_owned();
        if sql.ends_with("-- c2") {
            sql.push_str("\n t (a INT)");
        }
        let names = |one: &str| one.split(',').filter(|n| !n.is_empty()).map(str::to_owned).collect();
        cases.push(Case {
            place: format!("{file}.txt:{}", number + 1),
            setup: setup.clone(),
            demanded: servers && !flag('!'),
            mode: SqlMode::from_bits(bits),
            kinds: parts[1].split(';').map(str::to_owned).collect(),
            names: parts[2].split(';').map(names).collect(),
            sql,
        });
    }
    cases
}
