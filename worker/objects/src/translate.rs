//! Adapts a source's definition to the target's names, SQL modes and collations.
use std::collections::{BTreeMap, BTreeSet};

use dm_dial::{Query as _, error_number::ER_WRONG_VALUE_FOR_VAR, query_until_error};
use dm_schema::{
    charset::{charset_of_collation, normalise_collation},
    collation::KnownCollations,
    lex::resolve_executable_comments,
    quote_string,
};
use dm_worker_db::{catalog, problem::Problem, server::ServerInfo};
use mysql_async::Conn;

use super::{
    collations::{LostDefaults, ReturnedText, named_collations},
    definition::{Definition, ObjectKey},
    excluded_columns::{Dependence, find_excluded_column},
    kind::ObjectKind,
    problem::OBJECTS,
    read::{ListedObject, ShownDefinition},
    routes::Routes,
};

/// Without one of these modes of MariaDB, a program can be valid but have other results.
const ESSENTIAL_MODES: [&str; 3] = ["ORACLE", "EMPTY_STRING_IS_NULL", "SIMULTANEOUS_ASSIGNMENT"];

const UTF8MB4_DEFAULT_SQL: &str = "SELECT COLLATION(CONVERT('' USING utf8mb4))";

/// The source's collations on which its objects depend without naming them.
pub(crate) struct SourceDefaults {
    modes: BTreeSet<String>,
    /// The default collation of utf8mb4, if an object names that character set.
    utf8mb4: Option<String>,
    binary_columns: BTreeSet<String>,
}

impl SourceDefaults {
    pub(crate) async fn read(
        source: &mut Conn,
        routes: &Routes,
        shown: &[(ListedObject, ShownDefinition)],
    ) -> mysql_async::Result<Self> {
        let definitions = Vec::from_iter(shown.iter().flat_map(|(_, shown)| shown));
        let modes =
            definitions.iter().flat_map(|object| object.settings.modes()).map(str::to_owned).collect();
        let mut defaults = Self { modes, utf8mb4: None, binary_columns: BTreeSet::new() };

        if definitions.iter().any(|object| object.body.to_lowercase().contains("utf8mb4")) {
            defaults.utf8mb4 = source.query_first(UTF8MB4_DEFAULT_SQL).await?;
            let condition = "COLLATION_NAME = 'utf8mb4_bin' OR DATA_TYPE LIKE '%binary' OR DATA_TYPE LIKE '%blob' OR DATA_TYPE = 'json'";
            let columns = catalog::list_columns(source, &routes.source_schemas(), condition).await?;
            defaults.binary_columns = columns.iter().map(|(_, name)| name.to_lowercase()).collect();
        }
        Ok(defaults)
    }
}

/// What the target supports.
pub(crate) struct Translator<'a> {
    routes: &'a Routes,
    source: &'a ServerInfo,
    target: &'a ServerInfo,
    unknown_modes: BTreeSet<String>,
    collations: KnownCollations,
    database_collations: BTreeMap<String, String>,
    utf8mb4: Option<String>,
    defaults: SourceDefaults,
}

impl<'a> Translator<'a> {
    /// Queries the target's collations, and tests which of the source's modes it accepts.
    pub(crate) async fn probe(
        conn: &mut Conn,
        routes: &'a Routes,
        source: &'a ServerInfo,
        target: &'a ServerInfo,
        defaults: SourceDefaults,
    ) -> mysql_async::Result<Self> {
        let mut unknown_modes = BTreeSet::new();
        let modes = if target.is_tidb() { BTreeSet::new() } else { defaults.modes.clone() };
        for mode in modes {
            let request = [format!("SET sql_mode = {}", quote_string(&mode)), "SET sql_mode = 0".to_owned()];
            match query_until_error(conn, &request).await?.pop() {
                Some(Err(e)) if e.code == ER_WRONG_VALUE_FOR_VAR => unknown_modes.extend([mode]),
                Some(Err(e)) => return Err(e.into()),
                _ => {}
            }
        }
        if source.is_mariadb() != target.is_mariadb() {
            // MySQL and MariaDB expand this mode differently, and a definition lists its parts anyway, so it is
            // dropped.
            unknown_modes.insert("ANSI".to_owned());
        }

        let collations: Vec<String> = if target.is_mariadb() {
            catalog::list_collations(conn).await?.into_iter().map(|(_, name)| name).collect()
        } else {
            conn.query("SELECT COLLATION_NAME FROM information_schema.COLLATIONS").await?
        };
        let collations = KnownCollations::new(collations);
        let database_collations = catalog::list_database_collations(conn).await?.into_iter().collect();
        let utf8mb4 = conn.query_first(UTF8MB4_DEFAULT_SQL).await?;
        Ok(Self { routes, source, target, unknown_modes, collations, database_collations, utf8mb4, defaults })
    }

    /// Returns the definition that the target needs, or the reason why there is none. `routed_schema` is the
    /// database of `key` as the routes spell it, and `table` is a trigger's table on the target.
    pub(crate) fn translate(
        &self,
        original: &Definition,
        key: &ObjectKey,
        routed_schema: &str,
        table: Option<&str>,
    ) -> Result<Definition, String> {
        let transform = self.routes.rules.transform.config();
        if let Some(column) = find_excluded_column(transform, original, Dependence::ByName) {
            return Err(format!("it uses the excluded column {column}"));
        }

        let mut wanted = Definition { key: key.clone(), ..original.clone() };
        if key.kind == ObjectKind::View {
            wanted.body = self.routes.route_view(original, routed_schema);
        } else if self.target.is_tidb() {
            return Err("TiDB runs no stored programs".to_owned());
        } else if let Some(name) = self.routes.misdirected_name(original, routed_schema) {
            return Err(format!("its body names {name}, which a route renames or moves"));
        }
        if let Some(firing) = &mut wanted.firing
            && let Some(table) = table
        {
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

        self.convert_return_type(&mut wanted);
        self.keep_default_collations(&mut wanted);
        if self.target.is_tidb() && !wanted.settings.charset.starts_with("utf8") && !wanted.body.is_ascii() {
            // TiDB would take the bytes of a latin1 session for UTF-8, so the definition is sent in utf8mb4.
            "utf8mb4".clone_into(&mut wanted.settings.charset);
            "utf8mb4_general_ci".clone_into(&mut wanted.settings.collation);
        }
        self.replace_collations(&mut wanted);

        if self.target.is_mariadb() && !self.source.is_mariadb() {
            // MariaDB would execute a comment that the source ignores, so executable comments are resolved as the
            // source does it.
            let resolved = resolve_executable_comments(&wanted.body, wanted.settings.lexer_mode(), false);
            wanted.body = resolved.map_err(|error| error.to_string())?.into_owned();
        }

        match wanted.create_statements(None, "CREATE") {
            Some(_) => Ok(wanted),
            None => Err(format!("its character set {} cannot express its names", wanted.settings.charset)),
        }
    }

    /// Converts a function's result together with its database. A server prints the character set of the result even if
    /// it is the database's default, and the function would then lose the characters that the columns can now store.
    fn convert_return_type(&self, definition: &mut Definition) {
        let original = &definition.database_collation;
        if definition.key.kind != ObjectKind::Function || original.is_empty() {
            return;
        }

        let transform = &self.routes.rules.transform;
        let Some(result) = ReturnedText::find(&definition.tokens()) else { return };
        let is_default = charset_of_collation(&normalise_collation(original)) == Some(&result.charset);
        if !is_default {
            return;
        }

        let collation = result.collation.as_ref().unwrap_or(original);
        let converted = transform.converted_collation(collation);
        if converted != *collation {
            definition.body.replace_range(result.clauses, &format!("CHARSET utf8mb4 COLLATE {converted}"));
        }
    }

    /// Spells out the source's default collations where the target has others.
    fn keep_default_collations(&self, definition: &mut Definition) {
        let if_lost = |name: &str, default: Option<&String>| {
            let kept = self.collations.server_spelling(name).or_else(|| self.collations.closest(name))?;
            (normalise_collation(kept) != normalise_collation(default?)).then_some(kept)
        };

        // Variables and conversions must be comparable with the columns, so they follow a conversion of the tables.
        let transform = &self.routes.rules.transform;
        let converted = |name: &str| transform.converted_collation(name);
        let source_default = self.defaults.utf8mb4.as_deref();
        let settings = &definition.settings;
        let lost = LostDefaults {
            utf8mb4: source_default.and_then(|name| if_lost(&converted(name), self.utf8mb4.as_ref())),
            database: if_lost(
                &converted(&definition.database_collation),
                self.database_collations.get(&definition.key.name.schema),
            ),
            literals_have_default: settings.charset == "utf8mb4"
                && source_default == Some(&settings.collation),
            binary_columns: &self.defaults.binary_columns,
        };

        let is_routine = matches!(definition.key.kind, ObjectKind::Function | ObjectKind::Procedure);
        definition.body = lost.make_explicit(&definition.body, &definition.tokens(), is_routine);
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
    pub(crate) fn caveats(&self, original: &Definition, key: &ObjectKey) -> Vec<Problem> {
        let mut warnings = Vec::new();
        if key.kind == ObjectKind::View {
            return warnings;
        }
        if let Some(table) = self.routes.excluded_table(original) {
            let message = format!("{key} may use {table}, which the task does not migrate");
            let advice = "Add the table to the task's `block-allow-list`, or create it on the target.";
            let flag_advice =
                "Change --tables or --exclude to include the table, or create it on the target.".to_owned();
            warnings.push(Problem { flag_advice, ..Problem::warning(OBJECTS, message, advice) });
        }

        let transform = &self.routes.rules.transform;
        if let Some(column) = find_excluded_column(transform.config(), original, Dependence::AllColumns) {
            let message = format!(
                "{key} has SELECT * or an INSERT without a column list, and the target lacks the excluded column {column}"
            );
            let advice = "On the target, such a statement returns fewer columns or fails. List its columns on the source.";
            warnings.push(Problem::warning(OBJECTS, message, advice));
        }

        let is_converted = |name: &String| {
            !name.starts_with("utf8mb4")
                && !name.starts_with("uca")
                && transform.converted_collation(name) != *name
        };
        if let Some(name) = named_collations(&original.tokens()).into_iter().find(is_converted) {
            let message = format!(
                "{key} has COLLATE {name}, which fails with error 1253 on a column that is converted to utf8mb4"
            );
            let advice = "Check the expression. If it uses a column, put CONVERT(... USING ...) around that column on \
                          the source.";
            warnings.push(Problem::warning(OBJECTS, message, advice));
        }

        warnings
    }
}
