//! Suggests the intended name for a misspelled key.

/// Returns `; did you mean `NAME`?` with the most similar of the `known` names, or nothing if none is similar.
pub fn did_you_mean<'a>(unknown: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    const MIN_SIMILARITY: f64 = 0.85;
    const MAX_NAME_BYTES: usize = 256;
    if unknown.len() > MAX_NAME_BYTES {
        return String::new();
    }

    let normalize = |name: &str| name.to_lowercase().replace('_', "-");
    let unknown = normalize(unknown);
    let rated = known.into_iter().map(|name| (strsim::jaro_winkler(&unknown, &normalize(name)), name));
    let similar = rated.filter(|(similarity, _)| *similarity >= MIN_SIMILARITY);
    let best = similar.max_by(|(one, _), (other, _)| one.total_cmp(other));
    best.map(|(_, name)| format!("; did you mean `{name}`?")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_similar_names_are_suggested() {
        let known = ["task-mode", "shard-mode", "name", "target-database"];
        for (unknown, name) in
            [("TASK_MODE", "task-mode"), ("nmae", "name"), ("target-db", "target-database")]
        {
            assert_eq!(did_you_mean(unknown, known), format!("; did you mean `{name}`?"));
        }
        assert_eq!(did_you_mean("colour", known), "");
    }
}
