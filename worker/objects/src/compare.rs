//! Compares the objects of the source and the target, without changing either.
use std::collections::{BTreeMap, BTreeSet};

use dm_dial::error_number::ER_NOT_SUPPORTED_YET;
use dm_proto::{
    config::{ObjectGroup, SubtaskConfig},
    error::Scope,
};
use dm_worker_core::rules::Rules;
use dm_worker_db::{connection::none_if_denied, failure::Failure, problem::Problem, server::ServerInfo};
use mysql_async::Conn;

use super::{
    definers::{TargetAccounts, map_definer},
    definition::{Definition, ObjectKey},
    kind::ObjectKind,
    need::{ComparedObject, MigratedObject, Need, PendingWrite},
    privileges::{check_creation, hidden_on_source, unreadable_object_problem},
    problem::{Rejection, occupied, untranslatable_problem},
    read::{ListedObject, ShownDefinition, list_objects, show_definitions},
    records::{Record, read_opposite_records, read_records},
    server::{SOURCE_ERROR, SOURCE_TIMEOUT, TARGET_ERROR, TARGET_TIMEOUT},
    source_objects::SourceObjects,
    substitutes::{recognise_substitutes, substituted},
    translate::{SourceDefaults, Translator},
    verdict::{History, ObjectVerdict},
};

pub(crate) const FOREIGN_ORIGIN: &str = "was not created by the task";

/// The result of a comparison.
pub(crate) struct Comparison {
    pub target: ServerInfo,
    /// The objects by kind, with triggers in their firing order.
    pub objects: Vec<ComparedObject>,
    /// The objects that the task has migrated and the source no longer has.
    pub obsolete: Vec<ObjectKey>,
    /// The records to delete once those objects are dropped.
    pub obsolete_records: Vec<ObjectKey>,
    /// The groups of which the source may have more objects than it lists.
    pub hidden: BTreeMap<ObjectGroup, Problem>,
    pub caveats: Vec<Problem>,
    pub migrated: Vec<MigratedObject>,
    /// The objects that `exclude-objects` names.
    pub excluded: Vec<ObjectKey>,
    pub accounts: TargetAccounts,
    /// The subtask's stored records.
    pub records: BTreeMap<ObjectKey, Record>,
}

impl Comparison {
    /// Compares the objects of `groups`.
    pub(crate) async fn read(
        source: &mut Conn,
        target: &mut Conn,
        subtask: &SubtaskConfig,
        groups: &BTreeSet<ObjectGroup>,
    ) -> Result<Self, Failure> {
        let objects = Box::pin(SourceObjects::list(source, subtask, groups)).await?;
        let shown =
            SOURCE_TIMEOUT.query(SOURCE_ERROR, show_definitions(source, objects.listed.clone())).await?;
        let opposite = SOURCE_TIMEOUT.query(SOURCE_ERROR, read_opposite_records(source, subtask)).await?;
        let defaults =
            SOURCE_TIMEOUT.query(SOURCE_ERROR, SourceDefaults::read(source, &objects.routes, &shown)).await?;

        let comparing = async {
            let facts = ServerInfo::read(target).await?;
            let schemas = objects.target_schemas(&facts);
            let state = TargetState::read(target, &facts, subtask, groups, schemas, opposite).await?;
            let translator =
                Translator::probe(target, &objects.routes, &objects.facts, &facts, defaults).await?;
            let definers = Vec::from_iter(
                objects.listed.iter().map(|object| map_definer(&subtask.definers, &object.definer)),
            );
            let accounts = TargetAccounts::read(target, &facts, &definers).await?;

            let comparer = Comparer {
                source: &objects,
                facts: &facts,
                state: &state,
                translator,
                accounts: &accounts,
                subtask,
            };
            let ComparedObjects { objects: compared, migrated, caveats } = comparer.compare_all(&shown);
            let hidden = |group: &ObjectGroup| {
                Some((*group, hidden_on_source(&objects.facts, &objects.routes, *group)?))
            };

            let mut comparison = Self {
                excluded: objects.excluded.iter().map(|key| objects.target_key(key, &facts)).collect(),
                target: facts,
                objects: compared,
                obsolete: Vec::new(),
                obsolete_records: Vec::new(),
                hidden: groups.iter().filter_map(hidden).collect(),
                caveats,
                migrated,
                accounts,
                records: state.own.clone(),
            };
            comparison.find_obsolete(&state, groups, &objects.routes.rules);
            Ok(comparison)
        };

        let mut comparison = TARGET_TIMEOUT.query(TARGET_ERROR, Box::pin(comparing)).await?;
        Box::pin(recognise_substitutes(subtask, &comparison.target, &mut comparison.objects)).await?;
        Ok(comparison)
    }

    /// Finds the objects and records that the source no longer has. An object that the task now excludes, or
    /// that the source may be hiding, is kept.
    fn find_obsolete(&mut self, state: &TargetState, groups: &BTreeSet<ObjectGroup>, rules: &Rules) {
        let wanted: BTreeSet<&ObjectKey> =
            self.objects.iter().map(|object| &object.key).chain(&self.excluded).collect();
        let is_gone = |key: &&ObjectKey| {
            groups.contains(&key.kind.group())
                && !self.hidden.contains_key(&key.kind.group())
                && state.schemas.contains(&key.name.schema)
                && (key.kind != ObjectKind::View || rules.may_write_to(&key.name))
                && !wanted.contains(key)
        };

        let is_only_ours = |key: &&ObjectKey| {
            let actual = state.fingerprint(key);
            let history = state.history(key, &actual);
            history.owns(&actual) && history.others.is_empty()
        };

        self.obsolete = state.objects.keys().filter(is_gone).filter(is_only_ours).cloned().collect();
        self.obsolete_records = state.own.keys().filter(is_gone).cloned().collect();
    }

    /// Returns a problem unless the accounts exist whose privileges the objects use.
    pub(crate) fn missing_definers(&self) -> Option<Problem> {
        let wanted =
            self.migrated.iter().map(|object| &object.wanted).filter(|wanted| wanted.runs_as_definer());
        self.accounts.check_existence(&self.target, &wanted.map(|wanted| wanted.definer.clone()).collect())
    }

    /// Returns the objects to create or replace.
    pub(crate) fn writes(&self) -> Vec<&PendingWrite> {
        let writes = self.objects.iter().filter_map(|object| match &object.need {
            Need::Write(write) => Some(&**write),
            _ => None,
        });
        writes.collect()
    }

    /// Returns the missing privileges, and then the objects that cannot be migrated.
    pub(crate) fn problems(&self, subtask: &SubtaskConfig) -> Vec<Problem> {
        let mut problems: Vec<Problem> = self.hidden.values().cloned().collect();
        let pending: Vec<&Definition> = self.writes().into_iter().map(|write| &write.wanted).collect();
        problems.extend(check_creation(&self.target, &self.accounts, subtask, &pending));

        for object in &self.objects {
            match &object.need {
                Need::Nothing(_) => {}
                Need::Occupied(_) => problems.push(occupied(&object.key, FOREIGN_ORIGIN)),
                Need::Substitute(_) => problems.push(substituted(&object.key)),
                Need::Write(write) => {
                    // The cause of a stored rejection may be gone. Only a running task finds that out, so the problem
                    // must not keep the task from starting.
                    if let Some(rejection) = &write.record.rejection {
                        problems.push(Problem { waits_for_copy: true, ..rejection.problem(&object.key) });
                    }
                }
                Need::Access(problem) => {
                    // One grant usually reveals many objects, so each grant is advised only once.
                    let has_same_remedy = |other: &Problem| {
                        other.statements == problem.statements && other.advice == problem.advice
                    };
                    if problem.statements.is_empty() || !problems.iter().any(has_same_remedy) {
                        problems.push(problem.clone());
                    }
                }
                Need::Attention(problem) => problems.push(problem.clone()),
            }
        }
        problems
    }
}

/// The target's objects, and the records about them.
struct TargetState {
    source_id: String,
    schemas: BTreeSet<String>,
    objects: BTreeMap<ObjectKey, ShownDefinition>,
    own: BTreeMap<ObjectKey, Record>,
    others: BTreeMap<ObjectKey, Vec<Record>>,
    /// The records of opposite tasks, by the fingerprint of the original.
    opposite: BTreeMap<String, Record>,
}

impl TargetState {
    async fn read(
        target: &mut Conn,
        facts: &ServerInfo,
        subtask: &SubtaskConfig,
        groups: &BTreeSet<ObjectGroup>,
        schemas: BTreeSet<String>,
        opposite: Vec<Record>,
    ) -> mysql_async::Result<Self> {
        let listed = list_objects(target, groups, &schemas).await?;
        let shown = show_definitions(target, listed).await?;

        let mut records = read_records(target, subtask).await;
        if !facts.grants.has_on_schema(&subtask.meta_schema, &["SELECT"]) {
            // No task can have run with this account, so denied access means that there are no records. Failing here
            // would keep the pre-check from finding the other missing privileges.
            records = none_if_denied(records).map(Option::unwrap_or_default);
        }

        let mut own = BTreeMap::new();
        let mut others: BTreeMap<ObjectKey, Vec<Record>> = BTreeMap::new();
        for record in records? {
            if record.source_id == subtask.source_id {
                own.insert(record.key.clone(), record);
            } else {
                others.entry(record.key.clone()).or_default().push(record);
            }
        }

        let objects = shown.into_iter().map(|(object, shown)| (object.key, shown)).collect();
        let opposite = opposite.into_iter().map(|record| (record.source_hash.clone(), record)).collect();
        Ok(Self { source_id: subtask.source_id.clone(), schemas, objects, own, others, opposite })
    }

    /// Returns the fingerprint of an object, which is empty if the object does not exist.
    fn fingerprint(&self, key: &ObjectKey) -> String {
        match self.objects.get(key) {
            None => String::new(),
            Some(Ok(definition)) => definition.fingerprint(),
            Some(Err(_)) => "unreadable".to_owned(),
        }
    }

    fn history(&self, key: &ObjectKey, actual: &str) -> History<'_> {
        let others = self.others.get(key).into_iter().flatten().collect();
        History { own: self.own.get(key), others, opposite: self.opposite.get(actual) }
    }
}

/// The result of comparing all objects of the source.
#[derive(Default)]
struct ComparedObjects {
    objects: Vec<ComparedObject>,
    /// The objects that the task copies.
    migrated: Vec<MigratedObject>,
    caveats: Vec<Problem>,
}

struct Comparer<'a> {
    source: &'a SourceObjects,
    facts: &'a ServerInfo,
    state: &'a TargetState,
    translator: Translator<'a>,
    accounts: &'a TargetAccounts,
    subtask: &'a SubtaskConfig,
}

impl Comparer<'_> {
    fn compare_all(&self, shown: &[(ListedObject, ShownDefinition)]) -> ComparedObjects {
        let mut result = ComparedObjects::default();
        // The fingerprint of the translation that each name on the target has received, if there is a translation.
        let mut seen = BTreeMap::new();

        for (listed, shown) in shown {
            let key = self.source.target_key(&listed.key, self.facts);
            let need = match shown {
                Err(reason) => Need::Access(unreadable_object_problem(
                    &self.source.facts,
                    Scope::Upstream,
                    &listed.key,
                    reason,
                )),
                Ok(original) => {
                    let wanted = self.translate(listed, original, &key);
                    let fingerprint = wanted.as_ref().ok().map(Definition::fingerprint);
                    // Merged databases usually have the same objects, so an identical definition is compared only once.
                    match seen.insert(key.clone(), fingerprint.clone()) {
                        Some(previous) if previous == fingerprint => continue,
                        Some(_) => {
                            let reason = format!("routes also lead a different definition to {}", key.name);
                            Need::Attention(untranslatable_problem(&listed.key, &reason))
                        }
                        None => self.compare_one(original, &key, wanted, &mut result),
                    }
                }
            };
            result.objects.push(ComparedObject { exists: self.state.objects.contains_key(&key), key, need });
        }
        result
    }

    /// Returns the definition that the target needs under the name `key`, or the reason why there is none.
    fn translate(
        &self,
        listed: &ListedObject,
        original: &Definition,
        key: &ObjectKey,
    ) -> Result<Definition, String> {
        let routed = &self.source.names[&listed.key];
        let wanted =
            self.translator.translate(original, key, &routed.name.schema, routed.table.as_deref())?;

        let definer = map_definer(&self.subtask.definers, &original.definer);
        let definer = self.accounts.translate(definer, &self.source.facts, self.facts);
        Ok(Definition { definer, ..wanted })
    }

    /// Returns what an object needs. Adds its caveats to `result`, and also the object if the task copies it.
    fn compare_one(
        &self,
        original: &Definition,
        key: &ObjectKey,
        wanted: Result<Definition, String>,
        result: &mut ComparedObjects,
    ) -> Need {
        result.caveats.extend(self.translator.caveats(original, key));
        let wanted = match wanted {
            Ok(wanted) => wanted,
            Err(reason) => return self.without_translation(original, key, &reason),
        };

        let need = self.need(original, wanted.clone());
        if matches!(need, Need::Nothing(_) | Need::Write(_)) {
            result.migrated.push(MigratedObject { original: original.clone(), wanted });
        }
        need
    }

    /// Accepts the user's substitute for an object that cannot be translated, but not an outdated copy.
    fn without_translation(&self, original: &Definition, key: &ObjectKey, reason: &str) -> Need {
        let actual = self.state.fingerprint(key);
        let history = self.state.history(key, &actual);
        let is_copy = history.own.iter().chain(&history.others).any(|record| record.target_hash == actual);
        if actual.is_empty() || is_copy {
            return Need::Attention(Problem {
                rejected_sql: original.client_script(),
                ..untranslatable_problem(key, reason)
            });
        }

        Need::Substitute(Record {
            source_id: self.state.source_id.clone(),
            key: key.clone(),
            source_hash: original.fingerprint(),
            wanted_hash: String::new(),
            target_hash: String::new(),
            rejection: Some(Rejection { code: ER_NOT_SUPPORTED_YET, message: reason.to_owned() }),
        })
    }

    /// Decides what a translated object needs, from the target's definition and the records.
    fn need(&self, original: &Definition, wanted: Definition) -> Need {
        let key = &wanted.key;
        let mut record = Record {
            source_id: self.state.source_id.clone(),
            key: key.clone(),
            source_hash: original.fingerprint(),
            wanted_hash: wanted.fingerprint(),
            target_hash: self.state.fingerprint(key),
            rejection: None,
        };

        let history = self.state.history(key, &record.target_hash);
        let attempt = history.own.filter(|own| own.wanted_hash == record.wanted_hash);
        let verdict = history.judge(&record.source_hash, &record.wanted_hash, &record.target_hash);
        let differences = match (self.state.objects.get(key), verdict) {
            (None, _) => Vec::new(),
            // An outdated view can be unreadable because its tables have changed, so it is replaced instead of being
            // reported.
            (Some(Err(_)), ObjectVerdict::Outdated) if attempt.is_none_or(|own| own.rejection.is_some()) => {
                vec!["definition"]
            }
            (Some(Err(reason)), _) => {
                return Need::Access(unreadable_object_problem(self.facts, Scope::Downstream, key, reason));
            }
            (Some(Ok(actual)), ObjectVerdict::Outdated) => wanted.differences(actual),
            (_, ObjectVerdict::Current) => return Need::Nothing(record),
            (_, ObjectVerdict::Substituted) => {
                let rejection =
                    history.own.or(history.opposite).and_then(|earlier| earlier.rejection.clone());
                return Need::Substitute(Record { target_hash: String::new(), rejection, ..record });
            }
            (_, ObjectVerdict::Contested) => {
                return Need::Attention(occupied(key, "comes from another source"));
            }
            (_, ObjectVerdict::Foreign) => {
                return Need::Occupied(Box::new(PendingWrite { wanted, record, differences: Vec::new() }));
            }
        };

        // Only a switch retries an event, so a stored rejection would block every later switch. Events therefore keep
        // none.
        if key.kind != ObjectKind::Event {
            record.rejection = attempt.and_then(|own| own.rejection.clone());
        }
        Need::Write(Box::new(PendingWrite { wanted, record, differences }))
    }
}
