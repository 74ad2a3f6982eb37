//! Lets the target decide about views and stored programs before they are needed, by creating them under scratch names in
//! the meta schema. Views and triggers get empty copies of their tables, and events are disabled.

use std::collections::{BTreeMap, BTreeSet};

use dm_dial::{
    error_number::{
        ER_BAD_DB_ERROR, ER_CANT_EXECUTE_IN_READ_ONLY_TRANSACTION, ER_EVENTS_DB_ERROR, ER_NO_SUCH_TABLE,
        ER_NON_UNIQ_ERROR, ER_NONUNIQ_TABLE,
    },
    query_until_error,
};
use dm_proto::config::ObjectGroup;
use dm_schema::{TableName, quote_identifier, quote_string};
use dm_worker_db::{connection::convert_rows, server::ServerInfo};
use mysql_async::{Conn, Result, ServerError, prelude::Queryable};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    definition::{Definition, ObjectKey},
    kind::ObjectKind,
    lost_clauses::find_lost_clauses,
    pipeline::{DdlScript, run_scripts},
    problem::Rejection,
    read::list_objects,
    routes::{DottedName, dotted_names, expects_table, folded},
    view_trial::{prepare_views, prevent_early_calls},
};

const SCRATCH_PREFIX: &str = "raft_dm_trial_";
/// The errors for an ambiguous name. Tables of two databases can have the same name, and a scratch view, unlike the
/// real one, cannot tell them apart. These errors therefore leave an object untried.
const AMBIGUOUS_NAME: [u16; 2] = [ER_NON_UNIQ_ERROR, ER_NONUNIQ_TABLE];

/// The result of trying one definition on the target.
pub(crate) enum Outcome {
    Accepted,
    Rejected(Rejection),
    Untried,
}

/// The objects to try on one server.
pub struct Rehearsal {
    pub(crate) server: ServerInfo,
    pub(crate) meta_schema: String,
    /// Each view follows the functions and views that it uses.
    pub(crate) objects: Vec<Definition>,
    /// The functions of the migrated databases, which a view can call without naming its database.
    pub(crate) functions: BTreeSet<TableName>,
}

/// A scratch table or object, and the names that it uses.
struct ScratchObject {
    name: TableName,
    /// `None` for a table.
    definition: Option<Definition>,
    /// `None` if the object cannot be created.
    script: Option<DdlScript>,
    uses: Vec<TableName>,
    /// The view calls a function that has no scratch copy.
    calls_real_function: bool,
}

/// The body of a scratch view, and the names in it.
struct RedirectedView {
    body: String,
    tables: Vec<TableName>,
    functions: Vec<TableName>,
}

impl Rehearsal {
    /// Waits for other rehearsals. Under this lock, every scratch object in the meta schema is the remainder of a crash.
    /// The server closes the session of a frozen worker, and so releases the lock.
    pub async fn lock(&self, conn: &mut Conn) -> Result<()> {
        conn.query_drop("SET SESSION wait_timeout = 120").await?;
        let sql =
            format!("SELECT GET_LOCK('raft-dm trial {:016x}', 5)", xxh3_64(self.meta_schema.as_bytes()));
        while conn.query_first::<Option<u8>, _>(&sql).await?.flatten() == Some(0) {
            // GET_LOCK has timed out. The caller's timeout limits the attempts.
        }
        Ok(())
    }

    /// Returns the scratch name of a table. A view has the same name space.
    pub fn scratch_table(&self, name: &TableName) -> TableName {
        self.scratch_name(ObjectKind::View, name)
    }

    fn scratch_name(&self, kind: ObjectKind, name: &TableName) -> TableName {
        let object =
            if kind == ObjectKind::Function { name.table.to_lowercase() } else { name.table.clone() };
        let identity = self.server.stored_name(&format!("{}\0{}\0{object}", kind.keyword(), name.schema));
        TableName::new(&self.meta_schema, format!("{SCRATCH_PREFIX}{:016x}", xxh3_64(identity.as_bytes())))
    }

    /// Returns the scratch names of all tables that the views and triggers may use.
    pub fn used_tables(&self) -> BTreeSet<TableName> {
        let mut tables = Vec::from_iter(self.objects.iter().filter_map(table_of_trigger));
        for view in self.objects.iter().filter(|object| object.key.kind == ObjectKind::View) {
            let names = dotted_names(&view.tokens()).into_iter().filter(|name| name.parts.len() == 2);
            tables.extend(names.map(|name| TableName::new(&name.parts[0], &name.parts[1])));
        }
        tables.iter().map(|table| self.scratch_table(table)).collect()
    }

    /// Returns the outcome for each object. `missing` has the used tables that the target lacks, each with the statement
    /// that creates its scratch copy, if there is one. The caller must hold the [`Self::lock`], and apply a timeout.
    pub(crate) async fn run(
        &self,
        conn: &mut Conn,
        missing: Vec<(TableName, Option<String>)>,
    ) -> Result<Vec<Outcome>> {
        // The scratch tables come first, because the objects use them.
        let existing = self.objects.iter().filter_map(table_of_trigger).map(|table| {
            let create = format!("CREATE TABLE {} LIKE {table}", self.scratch_table(&table));
            (table, Some(create))
        });

        let mut originals = BTreeMap::new();
        let mut scratch = Vec::new();
        for (table, create) in missing.into_iter().chain(existing) {
            let name = self.scratch_table(&table);
            if originals.insert(name.clone(), table).is_none() {
                let script = create.map(|sql| DdlScript::new(&self.meta_schema, [sql]));
                scratch.push(ScratchObject {
                    name,
                    definition: None,
                    script,
                    uses: Vec::new(),
                    calls_real_function: false,
                });
            }
        }

        let tables = scratch.len();
        for Definition { key, .. } in &self.objects {
            originals.insert(self.scratch_name(key.kind, &key.name), key.name.clone());
        }
        scratch.extend(self.objects.iter().map(|object| self.scratch_object(object, &originals)));

        let prepared = self.find_views_to_prepare(conn, &scratch).await?;
        self.remove_scratch_objects(conn).await?;
        let mut results = self.try_scratch_objects(conn, &scratch, &prepared).await?;
        self.remove_scratch_objects(conn).await?;

        // The scratch objects that do not exist although their definitions may be valid. An object that uses one of
        // them fails through no fault of its own, so it counts as untried.
        let mut unavailable = BTreeSet::new();
        let mut outcomes = Vec::new();
        for (index, ScratchObject { name, uses, .. }) in scratch.into_iter().enumerate() {
            let outcome = match results.remove(&index) {
                Some(None) => Outcome::Accepted,
                Some(Some(error))
                    if index >= tables
                        && error.code != ER_CANT_EXECUTE_IN_READ_ONLY_TRANSACTION
                        && !AMBIGUOUS_NAME.contains(&error.code)
                        && !uses.iter().any(|used| unavailable.contains(used)) =>
                {
                    Outcome::Rejected(restore_names(error, &name, &uses, &originals))
                }
                _ => Outcome::Untried,
            };
            match &outcome {
                Outcome::Accepted if !prepared.contains(&index) => {}
                Outcome::Rejected(rejection) if rejection.concerns_definition() => {}
                _ => {
                    unavailable.insert(name);
                }
            }
            outcomes.push(outcome);
        }
        Ok(outcomes.split_off(tables))
    }

    /// Returns the indexes of the views whose creation could call one of the target's own functions.
    async fn find_views_to_prepare(
        &self,
        conn: &mut Conn,
        scratch: &[ScratchObject],
    ) -> Result<BTreeSet<usize>> {
        if !self.server.is_mariadb() {
            return Ok(BTreeSet::new());
        }

        let used = scratch.iter().flat_map(|object| &object.uses);
        let schemas = used
            .map(|name| self.server.stored_name(&name.schema))
            .filter(|schema| *schema != self.meta_schema)
            .collect();
        let listed = list_objects(conn, &[ObjectGroup::Views].into(), &schemas).await?;
        let views = BTreeSet::from_iter(
            listed.iter().map(|view| folded(&view.key.name.schema, &view.key.name.table)),
        );

        let mut indexes = BTreeSet::new();
        for (index, object) in scratch.iter().enumerate() {
            let uses_real_view =
                object.uses.iter().any(|name| views.contains(&folded(&name.schema, &name.table)));
            if object.script.is_some() && (object.calls_real_function || uses_real_view) {
                indexes.insert(index);
            }
        }
        Ok(indexes)
    }

    /// Creates the scratch objects, except for the `prepared` views. Returns the server's error by the index of each object
    /// that was tried.
    async fn try_scratch_objects(
        &self,
        conn: &mut Conn,
        scratch: &[ScratchObject],
        prepared: &BTreeSet<usize>,
    ) -> Result<BTreeMap<usize, Option<ServerError>>> {
        let (indexes, scripts): (Vec<usize>, Vec<DdlScript>) = (0..scratch.len())
            .filter(|index| !prepared.contains(index))
            .filter_map(|index| Some((index, scratch[index].script.clone()?)))
            .unzip();
        let mut results = BTreeMap::from_iter(indexes.into_iter().zip(self.execute(conn, scripts).await?));

        let with_definition = |index: &usize| Some((*index, scratch[*index].definition.as_ref()?));
        let created = results.iter().filter(|(_, error)| error.is_none()).map(|(index, _)| index);
        let (indexes, definitions): (Vec<usize>, Vec<&Definition>) =
            created.filter_map(with_definition).unzip();
        for (index, rejection) in indexes.into_iter().zip(find_lost_clauses(conn, &definitions).await?) {
            if let Some(Rejection { code, message }) = rejection {
                results.insert(index, Some(ServerError { code, message, state: String::new() }));
            }
        }

        let (indexes, views): (Vec<usize>, Vec<&Definition>) =
            prepared.iter().filter_map(with_definition).unzip();
        results.extend(indexes.into_iter().zip(prepare_views(conn, &views).await?));
        Ok(results)
    }

    fn scratch_object(
        &self,
        object: &Definition,
        originals: &BTreeMap<TableName, TableName>,
    ) -> ScratchObject {
        let ObjectKey { kind, name } = &object.key;
        let mut trial = object.clone();
        trial.key.name = self.scratch_name(*kind, name);

        let mut uses = Vec::new();
        let mut calls_real_function = false;
        let mut can_be_tried = true;
        if let Some(firing) = &mut trial.firing
            && let Some(table) = table_of_trigger(object)
        {
            uses.push(self.scratch_table(&table));
            firing.table.clone_from(&uses[0].table);
        } else if *kind == ObjectKind::View {
            let redirected = self.redirect_view(object, originals);
            trial.body = redirected.body;
            calls_real_function = redirected.functions.iter().any(|name| !originals.contains_key(name));
            uses = [redirected.tables, redirected.functions].concat();
            // The load has yet to create the sequences, so a view that uses one cannot be tried.
            can_be_tried =
                !object.tokens().iter().any(|token| token.is_word("NEXTVAL") || token.is_word("LASTVAL"));
        } else {
            // A package, or a routine in ORACLE mode, can repeat its name in its body, so it cannot be tried under a
            // scratch name.
            can_be_tried = !matches!(kind, ObjectKind::Package | ObjectKind::PackageBody)
                && !object.settings.modes().any(|mode| mode == "ORACLE");
        }

        if *kind == ObjectKind::Function && self.server.is_mariadb() {
            prevent_early_calls(&mut trial);
        }

        let script = if can_be_tried { trial.script(&self.server).ok() } else { None };
        ScratchObject {
            name: trial.key.name.clone(),
            definition: Some(trial),
            script,
            uses,
            calls_real_function,
        }
    }

    /// Returns a view's body with the scratch names of what the target lacks.
    fn redirect_view(&self, view: &Definition, originals: &BTreeMap<TableName, TableName>) -> RedirectedView {
        let tokens = view.tokens();
        let mut body = view.body.clone();
        let mut tables = Vec::new();
        let mut functions = Vec::new();
        let mut redirect = |kind, name: &TableName| {
            let scratch = self.scratch_name(kind, name);
            let used = if originals.contains_key(&scratch) { &scratch } else { name };
            let uses = if kind == ObjectKind::Function { &mut functions } else { &mut tables };
            uses.push(used.clone());
            used.quoted()
        };

        // Replacing from the end keeps the offsets of the earlier names valid.
        for DottedName { parts, first } in dotted_names(&tokens).into_iter().rev() {
            let last = first + 2 * (parts.len() - 1);
            let next = tokens.get(last + 1).map_or("", |token| token.text);
            let replacement = match parts.as_slice() {
                [name] if next == "(" && tokens[first].text.starts_with('`') => {
                    let function = TableName::new(&view.key.name.schema, name.to_lowercase());
                    let Some(function) = self.functions.get(&function) else { continue };
                    redirect(ObjectKind::Function, function)
                }
                [schema, name] if next == "(" => {
                    redirect(ObjectKind::Function, &TableName::new(schema, name))
                }
                [schema, name] if expects_table(&tokens[..first]) => {
                    let original = TableName::new(schema, name);
                    let table = redirect(ObjectKind::View, &original);
                    if table == original.quoted() {
                        continue;
                    }
                    // The alias keeps the references to its columns valid. It follows a list of partitions.
                    let mut end = last;
                    if next.eq_ignore_ascii_case("PARTITION") {
                        end += tokens[last..].iter().position(|token| token.is_punct(')')).unwrap_or(0);
                    }
                    if !tokens.get(end + 1).is_some_and(|alias| alias.text.starts_with('`')) {
                        body.insert_str(tokens[end].end, &format!(" {}", quote_identifier(name)));
                    }
                    table
                }
                [_, table, column] => TableName::new(table, column).quoted(),
                _ => continue,
            };
            body.replace_range(tokens[first].start..tokens[last].end, &replacement);
        }
        RedirectedView { body, tables, functions }
    }

    /// Runs scripts, and returns the server's error for each. A delimiter in a scratch object's body does no harm, so
    /// the scripts share requests. On TiDB, each DDL job takes so long that a batch would seem to hang, so each script
    /// gets its own request.
    async fn execute(
        &self,
        conn: &mut Conn,
        mut scripts: Vec<DdlScript>,
    ) -> Result<Vec<Option<ServerError>>> {
        for script in &mut scripts {
            script.ends_request = self.server.is_tidb();
        }
        run_scripts(conn, &scripts, |_| false).await
    }

    /// Drops all scratch objects. Triggers are dropped with their tables, because the guards would take DROP TRIGGER
    /// for a sign of a trigger that they have missed.
    async fn remove_scratch_objects(&self, conn: &mut Conn) -> Result<()> {
        let schema = &self.meta_schema;
        let catalogs = [
            ("TABLE", "IF(TABLE_TYPE = 'VIEW', 'VIEW', 'TABLE')"),
            ("ROUTINE", "ROUTINE_TYPE"),
            ("EVENT", "'EVENT'"),
        ];
        let queries = catalogs.map(|(catalog, kind)| {
            format!(
                "SELECT {kind}, {catalog}_NAME FROM information_schema.{catalog}S \
                 WHERE {catalog}_SCHEMA = {} AND {catalog}_NAME REGEXP '^{SCRATCH_PREFIX}[0-9a-f]{{16}}$'",
                quote_string(schema)
            )
        });

        let mut scripts = Vec::new();
        for reply in query_until_error(conn, &queries).await? {
            if reply.as_ref().is_err_and(|error| error.code == ER_EVENTS_DB_ERROR) {
                continue;
            }
            for (kind, name) in convert_rows::<(String, String)>(reply?)? {
                scripts.push(DdlScript::new(
                    schema,
                    [format!("DROP {kind} IF EXISTS {}", quote_identifier(&name))],
                ));
            }
        }

        match self.execute(conn, scripts).await?.into_iter().flatten().next() {
            Some(error) => Err(error.into()),
            None => Ok(()),
        }
    }
}

fn table_of_trigger(object: &Definition) -> Option<TableName> {
    Some(TableName::new(&object.key.name.schema, &object.firing.as_ref()?.table))
}

/// Returns the error of the scratch object `name` as the target would word it for the real object.
fn restore_names(
    mut error: ServerError,
    name: &TableName,
    uses: &[TableName],
    originals: &BTreeMap<TableName, TableName>,
) -> Rejection {
    for used in uses.iter().chain([name]) {
        if let Some(TableName { schema, table }) = originals.get(used) {
            let qualified = format!("{}.{}", used.schema, used.table);
            error.message =
                error.message.replace(&qualified, &format!("{schema}.{table}")).replace(&used.table, table);
        } else if error.code == ER_BAD_DB_ERROR && error.message.contains(&format!("'{}'", used.schema)) {
            // The load may create the database, but it will not create this table, so the error names the table
            // instead.
            error.code = ER_NO_SUCH_TABLE;
            error.message = format!("Table '{}.{}' doesn't exist", used.schema, used.table);
        }
    }
    error.message =
        error.message.replace(&format!("{}.", name.schema), &format!("{}.", originals[name].schema));
    error.into()
}
