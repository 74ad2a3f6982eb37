//! Records the table rules under which a task has run, so that added tables can be detected.
use std::collections::BTreeSet;

use dm_proto::{config::SubtaskConfig, error::Code};
use dm_schema::TableName;
use dm_worker_db::failure::Failure;
use serde::{Deserialize, Serialize};

use crate::{
    checkpoint::{StoredTables, compression::decompress_if_needed},
    rules::rules_text,
};

/// The table rules as the checkpoint stores them. The field names are part of the checkpoint format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredRules {
    /// See [`rules_text`].
    pub rules: String,
    /// The rules that were in force before the last change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    before: Option<SupersededRules>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct SupersededRules {
    rules: String,
    /// The executed set when the rules were changed. While it stays the same, the change has had no effect.
    executed: String,
}

impl StoredRules {
    /// Returns the record for a new stream that runs under the subtask's rules.
    pub fn from_config(subtask: &SubtaskConfig) -> Self {
        Self { rules: rules_text(subtask), before: None }
    }

    /// Parses the stored record. Returns `None` if an earlier release wrote the checkpoint without rules.
    pub fn parse(stored: &[u8]) -> Result<Option<Self>, Failure> {
        if stored.is_empty() {
            return Ok(None);
        }
        serde_json::from_slice(stored).map(Some).map_err(|e| {
            Failure::new(
                Code::CheckpointBroken,
                "cannot parse the table rules that are stored in the checkpoint",
            )
            .cause(e)
        })
    }

    /// Returns the rules under which the stream has reached `executed`. If nothing has been applied since the last
    /// change of rules, that change has had no effect yet, so the result is the earlier rules.
    fn into_effective_rules(self, executed: &str) -> String {
        match self.before {
            Some(before) if before.executed == executed => before.rules,
            _ => self.rules,
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        // Serialisation cannot fail, because all keys are strings.
        serde_json::to_vec(self).unwrap_or_default()
    }
}

/// The state of the stream to which a load adds tables. The field names are part of the load manifest's
/// format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BaseStream {
    /// The rules under which the stream has run.
    pub rules: String,
    /// The stream's executed set. If the stream advances without the added tables, their copied rows are
    /// useless.
    pub executed: String,
}

/// The fields of the load manifest that describe rules.
#[derive(Default, Deserialize)]
struct ManifestRules {
    #[serde(default)]
    rules: Option<String>,
    #[serde(default)]
    added: Option<BaseStream>,
}

/// The rules under which tables have been migrated so far.
#[derive(Debug, Default)]
pub struct PreviousRules {
    /// The serialised rules, or `None` if they are unknown.
    pub rules: Option<String>,
    /// The tables whose definitions the stream has tracked, under any rules.
    pub tracked_tables: BTreeSet<TableName>,
    /// Whether `rules` comes from the checkpoint. For a task of an earlier release it comes from the load
    /// manifest.
    pub from_checkpoint: bool,
    /// Whether the checkpoint already has the current rules.
    pub unchanged: bool,
    /// The rules of an interrupted load of added tables, if that load can be resumed.
    pub resumable_load_rules: Option<String>,
}

impl PreviousRules {
    /// Determines the previous rules from what the target stores: the rules record, the load manifest, the
    /// table definitions (`schemas`) and the executed set.
    pub fn read(
        current_rules: &str,
        stored: &[u8],
        manifest: &[u8],
        schemas: &[u8],
        executed: &str,
    ) -> Result<Self, Failure> {
        let record = StoredRules::parse(stored)?;
        let unchanged = record.as_ref().is_some_and(|record| record.rules == current_rules);
        let followed = record.map(|record| record.into_effective_rules(executed));
        if unchanged {
            return Ok(Self { rules: followed, from_checkpoint: true, unchanged, ..Self::default() });
        }

        // An unreadable manifest leaves the rules unknown.
        let manifest_rules: ManifestRules = decompress_if_needed(manifest)
            .ok()
            .and_then(|text| serde_json::from_slice(&text).ok())
            .unwrap_or_default();
        let is_resumable = manifest_rules
            .added
            .is_some_and(|base| Some(base.rules) == followed && base.executed == executed);

        Ok(Self {
            resumable_load_rules: if is_resumable { manifest_rules.rules.clone() } else { None },
            from_checkpoint: followed.is_some(),
            rules: followed.or(manifest_rules.rules),
            tracked_tables: StoredTables::decode(schemas)?.by_name().into_keys().collect(),
            unchanged,
        })
    }

    /// Returns the record to store in the checkpoint when `current_rules` take effect.
    pub fn updated_record(&self, current_rules: String, executed: &str) -> StoredRules {
        let before = match &self.rules {
            Some(rules) if self.from_checkpoint && *rules != current_rules => {
                Some(SupersededRules { rules: rules.clone(), executed: executed.to_owned() })
            }
            _ => None,
        };
        StoredRules { rules: current_rules, before }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn read(current_rules: &str, stored: &StoredRules, executed: &str) -> PreviousRules {
        PreviousRules::read(current_rules, &stored.encode(), b"", b"", executed).unwrap()
    }

    /// Formats that are stored on targets must stay readable.
    #[test]
    fn stored_forms_are_read() {
        let golden = br#"{"rules":"[a]","before":{"rules":"[b]","executed":"mysql=u:1"}}"#;
        let followed = StoredRules::parse(golden).unwrap().unwrap();
        assert_eq!(followed.encode(), golden);
        assert_eq!(StoredRules::parse(br#"{"rules":"[a]"}"#).unwrap().unwrap().before, None);
        assert!(StoredRules::parse(b"[]").is_err());
    }

    #[test]
    fn rule_change_takes_effect_once_a_transaction_is_applied() {
        let wide = StoredRules { rules: "wide".into(), before: None };
        let narrow = read("narrow", &wide, "5").updated_record("narrow".into(), "5");
        assert!(read("narrow", &narrow, "5").unchanged);
        // A change that is reverted immediately has excluded nothing. A change that is reverted later has.
        assert_eq!(read("wide", &narrow, "5").rules.as_deref(), Some("wide"));
        assert_eq!(read("wide", &narrow, "6").rules.as_deref(), Some("narrow"));
        assert_eq!(read("wide", &narrow, "5").updated_record("wide".into(), "5"), wide);
    }

    #[test]
    fn interrupted_load_of_added_tables_resumes_only_if_the_stream_has_not_advanced() {
        let manifest = br#"{"rules":"wide","added":{"rules":"narrow","executed":"5"}}"#;
        let loading = |executed| {
            PreviousRules::read("wide", br#"{"rules":"narrow"}"#, manifest, b"", executed)
                .unwrap()
                .resumable_load_rules
        };
        assert_eq!((loading("5").as_deref(), loading("6")), (Some("wide"), None));
    }

    /// The first release stored its rules only in the load manifest.
    #[test]
    fn rules_fall_back_to_the_load_manifest() {
        let manifest = br#"{"snapshots":[],"tables":[],"rules":"[a]"}"#;
        let schemas =
            br#"{"tables":[{"schema":"d","table":"t","create":"CREATE TABLE t (a INT)","mode":0}]}"#;
        let previous = PreviousRules::read("[b]", b"", manifest, schemas, "5").unwrap();
        assert_eq!((previous.rules.as_deref(), previous.from_checkpoint), (Some("[a]"), false));
        assert!(previous.tracked_tables.contains(&TableName::new("d", "t")));
        // A task that started at a position has no manifest, so its rules are unknown.
        assert_eq!(PreviousRules::read("[b]", b"", b"", schemas, "5").unwrap().rules, None);
    }
}
