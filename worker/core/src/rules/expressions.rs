//! Parses the expression filters of a subtask and binds them to table definitions.
use std::{ops::Range, sync::Arc};

use dm_proto::{config::ExpressionFilterConfig, error::Code};
use dm_schema::{
    BoundExpression, Expression, ExpressionError, SUPPORTED_EXPRESSIONS, TableModel, TableName, quote_string,
};
use dm_worker_db::{failure::Failure, source::SourceCatalog};

/// The row image that an expression is evaluated on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RowImageKind {
    Insert,
    UpdateOld,
    UpdateNew,
    Delete,
}

impl RowImageKind {
    /// Returns the key of the task file that holds the expression for this row image.
    fn config_key(self) -> &'static str {
        match self {
            RowImageKind::Insert => "insert-value-expr",
            RowImageKind::UpdateOld => "update-old-value-expr",
            RowImageKind::UpdateNew => "update-new-value-expr",
            RowImageKind::Delete => "delete-value-expr",
        }
    }
}

/// The expression filters of a subtask. They are parsed up front, so that a task never starts with a filter
/// that it cannot evaluate.
pub struct ExpressionRules {
    rules: Vec<ExpressionRule>,
    case_sensitive: bool,
}

struct ExpressionRule {
    name: String,
    table: TableName,
    parts: Vec<ExpressionPart>,
}

/// The expression of a filter for one kind of row image.
struct ExpressionPart {
    image: RowImageKind,
    text: String,
    parsed: Expression,
}

/// An expression filter that is bound to the columns of one table. It skips a row change if all its
/// expressions for that kind of change are true.
#[derive(Debug)]
pub struct BoundRule {
    pub name: String,
    pub parts: Vec<(RowImageKind, BoundExpression)>,
}

impl ExpressionRules {
    pub fn new(filters: &[ExpressionFilterConfig], case_sensitive: bool) -> Result<Self, Failure> {
        let rules = filters.iter().map(ExpressionRule::new).collect::<Result<_, _>>()?;
        Ok(Self { rules, case_sensitive })
    }

    /// Returns the names of the expression filters that apply to a source table.
    pub fn filter_names(&self, source: &TableName) -> impl Iterator<Item = &str> {
        self.rules_for_table(source).map(|rule| rule.name.as_str())
    }

    /// Returns SQL conditions that limit the load to the rows whose INSERT no expression filter would skip.
    ///
    /// `NOW()` and the literals for TIMESTAMP columns are in `zone`, or in the source's global time zone if
    /// `zone` is `None`.
    pub fn load_conditions(&self, model: &TableModel, zone: Option<&str>) -> Result<Vec<String>, Failure> {
        let skipped = self.conditions(model, RowImageKind::Insert, zone)?;
        Ok(skipped.iter().map(|condition| format!("({condition} IS NOT TRUE)")).collect())
    }

    /// Returns the expressions of a table's filters for one kind of row image, as SQL conditions for a UTC session.
    pub fn conditions(
        &self,
        model: &TableModel,
        kind: RowImageKind,
        zone: Option<&str>,
    ) -> Result<Vec<String>, Failure> {
        // Bind first, so that the load rejects the same expressions as the sync unit.
        let bound = self.bind(model)?;
        let zone = zone.map_or_else(|| "@@GLOBAL.time_zone".to_owned(), quote_string);

        let mut conditions = Vec::new();
        for (rule, bound) in self.rules_for_table(&model.name).zip(bound.iter()) {
            for (ExpressionPart { image, text, .. }, (_, expression)) in rule.parts.iter().zip(&bound.parts) {
                if *image == kind {
                    // The newline terminates a trailing comment in the expression.
                    let text = localise_times(text, expression, &zone);
                    conditions.push(format!("({text}\n)"));
                }
            }
        }
        Ok(conditions)
    }

    fn rules_for_table(&self, source: &TableName) -> impl Iterator<Item = &ExpressionRule> {
        let same =
            |a: &str, b: &str| a == b || (!self.case_sensitive && a.to_lowercase() == b.to_lowercase());
        self.rules
            .iter()
            .filter(move |r| same(&r.table.schema, &source.schema) && same(&r.table.table, &source.table))
    }

    /// Binds the filters of a table to its columns. Fails if an expression does not fit the definition.
    pub fn bind(&self, model: &TableModel) -> Result<Arc<[BoundRule]>, Failure> {
        self.rules_for_table(&model.name).map(|rule| rule.bind(model)).collect()
    }

    /// Works like [`Self::bind`], for the rows of the binlog. The source converts the literals for TIMESTAMP columns
    /// from `zone` to UTC, because only it knows its time zones.
    pub async fn bind_in_zone(
        &self,
        model: &TableModel,
        zone: Option<&str>,
        source: &mut SourceCatalog,
    ) -> Result<Arc<[BoundRule]>, Failure> {
        let mut all = Vec::new();
        for rule in Vec::from_iter(self.rules_for_table(&model.name)) {
            let mut bound = rule.bind(model)?;
            for (ExpressionPart { image, text, .. }, (_, expression)) in
                rule.parts.iter().zip(&mut bound.parts)
            {
                let mut edits = Vec::new();
                for literal in expression.timestamp_literals().iter().filter(|literal| !literal.is_utc) {
                    let utc = source.convert_to_utc(&literal.time, zone).await?;
                    edits.push((literal.range.clone(), quote_string(&utc)));
                }

                let in_utc =
                    Expression::parse(&replace_ranges(text, edits)).and_then(|parsed| parsed.bind(model));
                *expression = in_utc.map_err(|e| invalid_expression_error(&rule.name, *image, text, &e))?;
            }
            all.push(bound);
        }
        Ok(all.into())
    }
}

impl ExpressionRule {
    fn new(filter: &ExpressionFilterConfig) -> Result<Self, Failure> {
        let given = [
            (RowImageKind::Insert, &filter.insert),
            (RowImageKind::UpdateOld, &filter.update_old),
            (RowImageKind::UpdateNew, &filter.update_new),
            (RowImageKind::Delete, &filter.delete),
        ];

        let mut parts = Vec::new();
        for (image, text) in given {
            let Some(text) = text else { continue };
            let parsed = Expression::parse(text)
                .map_err(|e| invalid_expression_error(&filter.name, image, text, &e))?;
            parts.push(ExpressionPart { image, text: text.clone(), parsed });
        }
        Ok(Self { name: filter.name.clone(), table: TableName::new(&filter.schema, &filter.table), parts })
    }

    fn bind(&self, model: &TableModel) -> Result<BoundRule, Failure> {
        let mut parts = Vec::new();
        for ExpressionPart { image, text, parsed } in &self.parts {
            let bound =
                parsed.bind(model).map_err(|e| invalid_expression_error(&self.name, *image, text, &e))?;
            parts.push((*image, bound));
        }
        Ok(BoundRule { name: self.name.clone(), parts })
    }
}

/// Rewrites the current-time functions and the TIMESTAMP literals of an expression, so that a UTC session evaluates
/// them in `zone`.
fn localise_times(text: &str, expression: &BoundExpression, zone: &str) -> String {
    let mut edits = Vec::new();

    for range in expression.local_times() {
        let Some(call) = text.get(range.clone()) else { continue };
        let call = call.to_ascii_uppercase();
        let now = format!("CONVERT_TZ(NOW(),'+00:00',{zone})");
        let is_date = call.starts_with("CUR") && !call.contains("STAMP");
        edits.push((range.clone(), if is_date { format!("DATE({now})") } else { now }));
    }

    for literal in expression.timestamp_literals() {
        // MySQL 5.7 and MariaDB would ignore the offset in the original literal, so even a literal with an offset is
        // replaced, by its UTC time.
        let time = quote_string(&literal.time);
        let utc = if literal.is_utc { time } else { format!(" CONVERT_TZ({time},{zone},'+00:00')") };
        edits.push((literal.range.clone(), utc));
    }

    replace_ranges(text, edits)
}

fn replace_ranges(text: &str, mut edits: Vec<(Range<usize>, String)>) -> String {
    // The last range is replaced first, so that the offsets of the earlier ones stay valid.
    edits.sort_by_key(|(range, _)| std::cmp::Reverse(range.start));
    edits.dedup();

    let mut out = text.to_owned();
    for (range, replacement) in edits {
        out.replace_range(range, &replacement);
    }
    out
}

fn invalid_expression_error(name: &str, image: RowImageKind, text: &str, error: &ExpressionError) -> Failure {
    let key = image.config_key();
    Failure::new(
        Code::ExpressionFilterGrammar,
        format!("expression-filter `{name}`: cannot evaluate {key} `{text}`: {error}"),
    )
    .workaround(format!(
        "Correct the expression in the task file, then start the task again. Expressions support \
             {SUPPORTED_EXPRESSIONS}."
    ))
}
