//! By which rules a task has run so far.
use std::collections::BTreeSet;

use dm_proto::{config::SubtaskConfig, error::Code};
use dm_schema::TableName;
use serde::{Deserialize, Serialize};

use crate::{
    checkpoint::{StoredTables, packed::unpack},
    failure::Failure,
    rules::stored::rules_text,
};

/// What the target's checkpoint says of it. Its field names are part of the stored form.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Followed {
    /// See [`rules_text`].
    pub rules: String,
    /// Others that counted before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    before: Option<Before>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Before {
    rules: String,
    /// What was applied when they were changed: as long as nothing has been applied since, the change has had no effect.
    executed: String,
}

impl Followed {
    /// A stream that begins.
    pub fn by(subtask: &SubtaskConfig) -> Self {
        Self { rules: rules_text(subtask), before: None }
    }

    /// `None` where an older build wrote the checkpoint.
    fn parse(stored: &[u8]) -> Result<Option<Self>, Failure> {
        let broken =
            |e| Failure::new(Code::CheckpointBroken, "the rules in the checkpoint can't be read").cause(e);
        if stored.is_empty() { Ok(None) } else { serde_json::from_slice(stored).map(Some).map_err(broken) }
    }

    pub fn encode(&self) -> Vec<u8> {
        // Strings under string keys: there is nothing that JSON could refuse.
        serde_json::to_vec(self).unwrap_or_default()
    }
}

/// The stream to which a load adds tables. Its field names are stored with the load's records.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddedTo {
    /// By which it has run.
    pub rules: String,
    /// What it has applied. Once it has gone on without the tables, what was copied of them is of no use.
    pub executed: String,
}

/// What the records of a load say of rules.
#[derive(Default, Deserialize)]
struct Noted {
    #[serde(default)]
    rules: Option<String>,
    #[serde(default)]
    added: Option<AddedTo>,
}

/// By which rules tables have come to the target.
#[derive(Debug, Default)]
pub struct Former {
    /// None: nobody knows.
    pub rules: Option<String>,
    /// Tables that the stream has met, also under other rules.
    pub met: BTreeSet<TableName>,
    /// The checkpoint says so. Else it is what the load's records tell of a task that an older build has run.
    pub certain: bool,
    /// The present rules have counted already.
    pub unchanged: bool,
    /// Rules of a load of added tables that was cut, and can go on.
    pub loading: Option<String>,
}

impl Former {
    /// From what the target's rows hold: of the rules, of the load, of the tables' definitions.
    pub fn read(
        now: &str,
        stored: &[u8],
        note: &[u8],
        schemas: &[u8],
        executed: &str,
    ) -> Result<Self, Failure> {
        let followed = Followed::parse(stored)?;
        let unchanged = followed.as_ref().is_some_and(|followed| followed.rules == now);
        let followed = followed.map(|followed| {
            let before = followed.before.filter(|before| before.executed == executed);
            before.map_or(followed.rules, |before| before.rules)
        });
        if unchanged {
            return Ok(Self { rules: followed, certain: true, unchanged, ..Self::default() });
        }
        // A note that can't be read says nothing of the rules.
        let noted: Noted =
            unpack(note).ok().and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default();
        let goes_on = noted.added.is_some_and(|to| Some(to.rules) == followed && to.executed == executed);
        Ok(Self {
            loading: noted.rules.clone().filter(|_| goes_on),
            certain: followed.is_some(),
            rules: followed.or(noted.rules),
            met: StoredTables::decode(schemas)?.by_name().into_keys().collect(),
            unchanged,
        })
    }

    /// What the checkpoint has to say once the present rules count.
    pub fn then(&self, now: String, executed: &str) -> Followed {
        let before = self.rules.clone().filter(|rules| self.certain && *rules != now);
        let before = before.map(|rules| Before { rules, executed: executed.to_owned() });
        Followed { rules: now, before }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn read(now: &str, stored: &Followed, executed: &str) -> Former {
        Former::read(now, &stored.encode(), b"", b"", executed).unwrap()
    }

    /// What is stored in targets must be read for ever.
    #[test]
    fn stored_forms_are_read() {
        let golden = br#"{"rules":"[a]","before":{"rules":"[b]","executed":"mysql=u:1"}}"#;
        let followed = Followed::parse(golden).unwrap().unwrap();
        assert_eq!(followed.encode(), golden);
        assert_eq!(Followed::parse(br#"{"rules":"[a]"}"#).unwrap().unwrap().before, None);
        assert!(Followed::parse(b"[]").is_err());
    }

    #[test]
    fn a_change_counts_once_something_was_applied_under_it() {
        let wide = Followed { rules: "wide".into(), before: None };
        let narrow = read("narrow", &wide, "5").then("narrow".into(), "5");
        assert!(read("narrow", &narrow, "5").unchanged);
        // Undone at once it has left nothing out; later it has.
        assert_eq!(read("wide", &narrow, "5").rules.as_deref(), Some("wide"));
        assert_eq!(read("wide", &narrow, "6").rules.as_deref(), Some("narrow"));
        assert_eq!(read("wide", &narrow, "5").then("wide".into(), "5"), wide);
    }

    #[test]
    fn a_cut_load_of_added_tables_goes_on_only_while_the_stream_has_not() {
        let note = br#"{"rules":"wide","added":{"rules":"narrow","executed":"5"}}"#;
        let loading =
            |executed| Former::read("wide", br#"{"rules":"narrow"}"#, note, b"", executed).unwrap().loading;
        assert_eq!((loading("5").as_deref(), loading("6")), (Some("wide"), None));
    }

    /// The records of a load that a build of the first release has made say by which rules it ran.
    #[test]
    fn a_checkpoint_without_rules_is_told_by_its_load() {
        let note = br#"{"snapshots":[],"tables":[],"rules":"[a]"}"#;
        let schemas =
            br#"{"tables":[{"schema":"d","table":"t","create":"CREATE TABLE t (a INT)","mode":0}]}"#;
        let former = Former::read("[b]", b"", note, schemas, "5").unwrap();
        assert_eq!((former.rules.as_deref(), former.certain), (Some("[a]"), false));
        assert!(former.met.contains(&TableName::new("d", "t")));
        // Nothing is known of a task that began at a position.
        assert_eq!(Former::read("[b]", b"", b"", schemas, "5").unwrap().rules, None);
    }
}
