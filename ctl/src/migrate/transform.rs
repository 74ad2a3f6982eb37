//! Translates `--charset`, `--latin1`, `--alter`, `--exclude-columns` and `--where` into the task's `transform`.

use crate::args::TransformArgs;
use dm_proto::config::{Latin1Choice, TableTransform, TransformConfig};
use dm_proto::error::{Code, Error};
use serde_json::json;

/// The characters that end a name without backticks.
const SEPARATORS: [char; 4] = ['.', ':', ',', '='];

/// Returns the validated rules. `databases` are those of the source URL.
pub(super) fn parse_rules(args: &TransformArgs, databases: &[String]) -> Result<TransformConfig, Error> {
    let mut rules = RuleBuilder { databases, config: TransformConfig::default() };
    for text in &args.alter {
        rules.add_alter(text)?;
    }
    for text in &args.exclude_columns {
        rules.add_exclusions(text)?;
    }
    for text in &args.conditions {
        rules.add_condition(text)?;
    }
    for text in &args.latin1 {
        rules.add_latin1_choice(text)?;
    }

    let mut block = rules.config.to_value();
    if let Some(text) = &args.charset {
        let mut parts = text.splitn(2, ':');
        block["charset"] = json!(parts.next());
        block["collation"] = json!(parts.next());
    }
    TransformConfig::from_value(&block).map_err(|error| {
        let advice = error.workaround.for_flags();
        error.with_workaround(advice)
    })
}

struct RuleBuilder<'a> {
    databases: &'a [String],
    config: TransformConfig,
}

impl RuleBuilder<'_> {
    fn add_alter(&mut self, text: &str) -> Result<(), Error> {
        let syntax = Syntax { flag: "--alter", form: "'DATABASE.TABLE: CLAUSE'", text };
        let (entry, clause) = self.entry_with_sql(&syntax)?;
        entry.alter.push(clause);
        Ok(())
    }

    fn add_condition(&mut self, text: &str) -> Result<(), Error> {
        let syntax = Syntax { flag: "--where", form: "'DATABASE.TABLE: CONDITION'", text };
        let (entry, condition) = self.entry_with_sql(&syntax)?;
        if entry.condition.replace(condition).is_some() {
            return Err(syntax
                .error("is the second condition for its table")
                .with_workaround("Join the conditions with AND or OR."));
        }
        Ok(())
    }

    fn add_exclusions(&mut self, text: &str) -> Result<(), Error> {
        let syntax = Syntax { flag: "--exclude-columns", form: "DATABASE.TABLE.COLUMN[,...]", text };
        let mut rest = text;
        loop {
            let (mut names, after) = split_qualified_name(rest).ok_or_else(|| syntax.invalid())?;
            let column = names.pop().unwrap_or_default();
            self.entry(names, &syntax)?.excluded_columns.push(column);

            // A shell loop easily leaves a comma at the end.
            if matches!(after.trim(), "" | ",") {
                return Ok(());
            }
            rest = after.strip_prefix(',').ok_or_else(|| syntax.invalid())?;
        }
    }

    fn add_latin1_choice(&mut self, text: &str) -> Result<(), Error> {
        let syntax = Syntax {
            flag: "--latin1",
            form: "`convert` or `utf8`, optionally after DATABASE.TABLE.COLUMN=",
            text,
        };
        let (choice, earlier) = match parse_choice(text) {
            Some(choice) => (choice, self.config.latin1.replace(choice)),
            None => {
                let (mut names, after) = split_qualified_name(text).ok_or_else(|| syntax.invalid())?;
                let choice =
                    after.strip_prefix('=').and_then(parse_choice).ok_or_else(|| syntax.invalid())?;
                let column = names.pop().unwrap_or_default();
                (choice, self.entry(names, &syntax)?.latin1.insert(column, choice))
            }
        };

        if earlier.is_some_and(|earlier| earlier != choice) {
            return Err(syntax
                .error("contradicts an earlier --latin1")
                .with_workaround("Remove one of the two."));
        }
        Ok(())
    }

    /// Parses `[DATABASE.]TABLE: SQL`, and returns the table's entry and the SQL.
    fn entry_with_sql(&mut self, syntax: &Syntax<'_>) -> Result<(&mut TableTransform, String), Error> {
        let (names, after) = split_qualified_name(syntax.text).ok_or_else(|| syntax.invalid())?;
        let sql = after
            .strip_prefix(':')
            .map(str::trim)
            .filter(|sql| !sql.is_empty())
            .ok_or_else(|| syntax.invalid())?;
        Ok((self.entry(names, syntax)?, sql.to_owned()))
    }

    /// Returns the entry of the table with this qualified name. The database may be omitted if there is only one.
    fn entry(&mut self, mut names: Vec<String>, syntax: &Syntax<'_>) -> Result<&mut TableTransform, Error> {
        let table = names.pop().ok_or_else(|| syntax.invalid())?;
        let schema = match (names.as_slice(), self.databases) {
            ([], [only]) => only.clone(),
            ([schema], databases) if databases.contains(schema) => schema.clone(),
            ([_], databases) => {
                let advice = format!("Write {}, where DATABASE is {}.", syntax.form, databases.join(" or "));
                return Err(syntax
                    .error("names a database that is not in the source URL")
                    .with_workaround(advice));
            }
            _ => return Err(syntax.invalid()),
        };

        let tables = &mut self.config.tables;
        let known = tables.iter().position(|entry| entry.schema == schema && entry.table == table);
        let position = known.unwrap_or_else(|| {
            tables.push(TableTransform { schema, table, ..TableTransform::default() });
            tables.len() - 1
        });
        Ok(&mut tables[position])
    }
}

/// One value of a flag, and the form that it must have.
struct Syntax<'a> {
    flag: &'static str,
    form: &'static str,
    text: &'a str,
}

impl Syntax<'_> {
    fn error(&self, predicate: &str) -> Error {
        Code::MigrateArguments.error(format!("{}: '{}' {predicate}", self.flag, self.text))
    }

    fn invalid(&self) -> Error {
        let advice = format!("Write {}. Put a name with spaces or punctuation in backticks.", self.form);
        self.error("is not valid").with_workaround(advice)
    }
}

fn parse_choice(text: &str) -> Option<Latin1Choice> {
    [Latin1Choice::Convert, Latin1Choice::Utf8].into_iter().find(|choice| choice.as_str() == text.trim())
}

/// Returns the parts of the qualified name with which `text` begins, and the text after it.
fn split_qualified_name(mut text: &str) -> Option<(Vec<String>, &str)> {
    let mut names = Vec::new();
    loop {
        let (name, rest) = split_name(text.trim_start())?;
        names.push(name);
        match rest.trim_start().strip_prefix('.') {
            Some(rest) => text = rest,
            None => return Some((names, rest.trim_start())),
        }
    }
}

/// Returns the name with which `text` begins, and the text after it.
fn split_name(text: &str) -> Option<(String, &str)> {
    let Some(mut rest) = text.strip_prefix('`') else {
        // A space ends the name too. Otherwise, with a forgotten colon, the name would extend to one within the SQL.
        let end = text.find(|c: char| SEPARATORS.contains(&c) || c.is_whitespace()).unwrap_or(text.len());
        let (name, rest) = text.split_at(end);
        return if name.is_empty() { None } else { Some((name.to_owned(), rest)) };
    };

    let mut name = String::new();
    loop {
        let (part, after) = rest.split_once('`')?;
        name.push_str(part);
        let Some(after_doubled) = after.strip_prefix('`') else { return Some((name, after)) };
        name.push('`');
        rest = after_doubled;
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::shell_words::split_arguments;
    use clap::Parser;

    #[derive(Parser)]
    struct Flags {
        #[command(flatten)]
        transform: TransformArgs,
    }

    fn parse(databases: &[&str], flags: &str) -> Result<TransformConfig, Error> {
        let words = split_arguments(&format!("migrate {flags}")).unwrap();
        let databases = Vec::from_iter(databases.iter().map(ToString::to_string));
        parse_rules(&Flags::try_parse_from(words).unwrap().transform, &databases)
    }

    #[test]
    fn the_flags_of_a_table_become_one_entry() {
        let flags = "--charset UTF8MB4:utf8mb4_bin --alter 'shop.t: MODIFY id BIGINT' --alter 't:ADD INDEX (a, b)' \
                     --exclude-columns 'shop.t.a, u.b,' --where \"t: at > '10:00'\" --latin1 convert --latin1 t.c=utf8";
        assert_eq!(
            parse(&["shop"], flags).unwrap().to_value(),
            json!({"charset": "utf8mb4", "collation": "utf8mb4_bin", "latin1": "convert", "tables": [
                {"schema": "shop", "table": "t", "alter": ["MODIFY id BIGINT", "ADD INDEX (a, b)"], "exclude-columns": ["a"],
                    "where": "at > '10:00'", "latin1": {"c": "utf8"}},
                {"schema": "shop", "table": "u", "exclude-columns": ["b"]},
            ]})
        );
        assert!(parse(&["shop"], "").unwrap().is_empty());
    }

    #[test]
    fn printed_flags_are_parsed_into_the_same_rules() {
        for name in ["a.b", "a: b", "a,b=c", "`", "it's \"so\" $x\\", " 表 ", "007", "null"] {
            let entry = json!({
                "schema": name, "table": name, "alter": ["MODIFY `a` TEXT"], "exclude-columns": [name, "x"],
                "where": "a = 'b: c' # \"d\"", "latin1": {name: "utf8"},
            });
            let rules =
                TransformConfig::from_value(&json!({"charset": "utf8mb4", "tables": [entry]})).unwrap();
            assert_eq!(parse(&[name], &rules.to_flags()).unwrap(), rules, "{}", rules.to_flags());
        }
    }

    #[test]
    fn invalid_flags_are_refused() {
        for (flags, expected) in [
            ("--charset gbk", "Set --charset to utf8mb4"),
            ("--charset utf8mb4:", "not the name of a collation"),
            ("--alter 'a.t MODIFY b TIME DEFAULT 1:2'", "is not valid"),
            ("--alter 't: MODIFY b TEXT'", "is not valid"),
            ("--alter 'c.t: MODIFY b TEXT'", "where DATABASE is a or b"),
            ("--alter 'a.`t: MODIFY b TEXT'", "is not valid"),
            ("--where 'a.t: '", "is not valid"),
            ("--where 'a.t: x' --where 'a.t: y'", "second condition"),
            ("--exclude-columns ''", "is not valid"),
            ("--exclude-columns a.t.c,d", "is not valid"),
            ("--exclude-columns 'a.t.c a.t.d'", "is not valid"),
            ("--exclude-columns a.t.c,a.t.C", "lists `c` twice"),
            ("--charset utf8mb4 --latin1 a.t.c=latin1", "is not valid"),
            ("--charset utf8mb4 --latin1 utf8 --latin1 convert", "contradicts"),
        ] {
            let error = parse(&["a", "b"], flags).unwrap_err().to_string();
            assert!(error.contains(expected), "{flags}: {error}");
        }
    }
}
