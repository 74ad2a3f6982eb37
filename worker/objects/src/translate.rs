//! Adapts a source's definition to the target's names, SQL modes and collations.
use std::collections::{BTreeMap, BTreeSet};

use dm_dial::{Query as _, query_until_error};
use dm_schema::{
    charset::{charset_of_collation, normalise_charset},
    collation::KnownCollations,
    lex::resolve_executable_comments,
    quote_string,
};
use dm_worker_db::{catalog, problem::Problem, server::ServerInfo};
use mysql_async::Conn;

use super::{
    definition::{Definition, ObjectKey, ObjectKind},
    problem::OBJECTS,
    routes::Routes,
};

/// Without one of these modes of MariaDB, a program can be valid but have other results.
const ESSENTIAL_MODES: [&str; 3] = ["ORACLE", "EMPTY_STRING_IS_NULL", "SIMULTANEOUS_ASSIGNMENT"];
const WRONG_VALUE_FOR_VARIABLE: u16 = 1231;

/// What the target supports.
pub struct Translator<'a> {
    routes: &'a Routes,
    source: &'a ServerInfo,
    target: &'a ServerInfo,
    unknown_modes: BTreeSet<String>,
    collations: KnownCollations,
    database_charsets: BTreeMap<String, String>,
}

impl<'a> Translator<'a> {
    /// Queries the target's collations, and tests which of `modes` it accepts.
    pub async fn probe(
        conn: &mut Conn,
        routes: &'a Routes,
        (source, target): (&'a ServerInfo, &'a ServerInfo),
        modes: BTreeSet<String>,
    ) -> mysql_async::Result<Self> {
        let mut unknown_modes = BTreeSet::new();
        for mode in modes.into_iter().filter(|_| !target.is_tidb()).collect::<Vec<_>>() {
            let request = [format!("SET sql_mode = {}", quote_string(&mode)), "SET sql_mode = 0".to_owned()];
            match query_until_error(conn, &request).await?.pop() {
                Some(Err(e)) if e.code == WRONG_VALUE_FOR_VARIABLE => unknown_modes.extend([mode]),
                Some(Err(e)) => return Err(e.into()),
                _ => {}
            }
        }
        if source.is_mariadb() != target.is_mariadb() {
            // The families expand this mode differently, and a definition lists its parts anyway.
            unknown_modes.insert("ANSI".to_owned());
        }
        let collations: Vec<String> = match target.is_mariadb() {
            true => catalog::list_collations(conn).await?.into_iter().map(|(_, name)| name).collect(),
            false => conn.query("SELECT COLLATION_NAME FROM information_schema.COLLATIONS").await?,
        };
        let collations = KnownCollations::new(collations);
        let database_charsets = catalog::list_database_charsets(conn).await?.into_iter().collect();
        Ok(Self { routes, source, target, unknown_modes, collations, database_charsets })
    }

    /// Returns the definition that the target needs, or the reason why there is none. `routed_schema` is the
    /// database of `key` as the routes spell it, and `table` is a trigger's table on the target.
    pub fn translate(
        &self,
        original: &Definition,
        key: &ObjectKey,
        routed_schema: &str,
        table: Option<&str>,
    ) -> Result<Definition, String> {
        let mut wanted = Definition { key: key.clone(), ..original.clone() };
        if key.kind == ObjectKind::View {
            wanted.body = self.routes.route_view(original, routed_schema);
        } else if self.target.is_tidb() {
            return Err("TiDB runs no stored programs".to_owned());
        } else if let Some(name) = self.routes.misdirected_name(original, routed_schema) {
            return Err(format!("its body names {name}, which a route renames or moves"));
        }
        if let Some((firing, table)) = wanted.firing.as_mut().zip(table) {
            firing.table = self.target.stored_name(table);
        }
        let (lost, kept): (Vec<&str>, Vec<&str>) =
            original.settings.modes().partition(|mode| self.unknown_modes.contains(*mode));
        if let Some(mode) =
            lost.iter().find(|mode| self.source.is_mariadb() && ESSENTIAL_MODES.contains(mode))
        {
            return Err(format!("it depends on the sql_mode {mode}, which the target lacks"));
        }
        wanted.settings.sql_mode = kept.join(",");
        self.replace_collations(&mut wanted);
        if self.target.is_mariadb() && !self.source.is_mariadb() {
            // MariaDB would execute a comment that the source ignores.
            let resolved = resolve_executable_comments(&wanted.body, wanted.settings.lexer_mode(), false);
            wanted.body = resolved.map_err(|error| error.to_string())?.into_owned();
        }
        match wanted.create_statements(None, "CREATE") {
            Some(_) => Ok(wanted),
            None => Err(format!("its character set {} cannot express its names", wanted.settings.charset)),
        }
    }

    /// Replaces the collations that the target lacks with those that the migrated tables get.
    fn replace_collations(&self, definition: &mut Definition) {
        let replacement = |name: &str| match self.collations.server_spelling(name) {
            Some(_) => None,
            None => self.collations.closest(name),
        };
        let mut body = definition.body.clone();
        for pair in definition.tokens().windows(2).rev().filter(|pair| pair[0].is_word("COLLATE")) {
            let name = pair[1].identifier().or_else(|| pair[1].string_value());
            if let Some(closest) = name.and_then(|name| replacement(&name)) {
                body.replace_range(pair[1].start..pair[1].end, closest);
            }
        }
        definition.body = body;
        let collation = &mut definition.settings.collation;
        if let Some(own) = self.collations.server_spelling(collation).or_else(|| replacement(collation)) {
            own.clone_into(collation);
        }
    }

    /// Returns warnings about a stored program that may behave differently although its text is the same.
    pub fn caveats(&self, original: &Definition, key: &ObjectKey) -> Vec<Problem> {
        let mut warnings = Vec::new();
        if key.kind == ObjectKind::View {
            return warnings;
        }
        if let Some(table) = self.routes.excluded_table(original) {
            let message = format!("{key} may use {table}, which the task does not migrate");
            let advice = "Add the table to the task's `block-allow-list`, or create it on the target.";
            warnings.push(Problem::warning(OBJECTS, message, advice));
        }
        let before = charset_of_collation(&original.database_collation).map(normalise_charset);
        let after = self.database_charsets.get(&key.name.schema).map(|charset| normalise_charset(charset));
        if let Some((before, after)) = before.zip(after).filter(|(before, after)| before != after) {
            let message = format!(
                "the variables of {key} default to character set {before} on the source, but to {after} on the target"
            );
            let advice =
                "If that matters, declare its parameters and variables with CHARACTER SET on the source.";
            warnings.push(Problem::warning(OBJECTS, message, advice));
        }
        warnings
    }
}
