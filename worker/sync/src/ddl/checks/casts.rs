//! Values that the servers convert differently when ALTER TABLE changes a column between strings, numbers, temporal types,
//! ENUM and SET.
use dm_schema::{ColumnType, TypeKind};

/// The ways in which the source and the target differ.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ServerDifferences {
    /// Exactly one of them is MariaDB.
    pub one_is_mariadb: bool,
    /// Exactly one of them is MySQL 8.0 or later.
    pub one_is_mysql_8: bool,
}

/// A conversion that gives different values on the two servers for some rows.
pub(crate) struct ConversionHazard {
    /// The SQL condition that selects those rows on the target.
    pub condition: String,
    /// How the results differ.
    pub difference: &'static str,
    /// The column's present type can hold the source's results, so an UPDATE on the target resolves the difference.
    pub can_update: bool,
}

impl ConversionHazard {
    /// Creates a hazard that the user can resolve with an UPDATE on the target before the conversion.
    pub(crate) fn new(condition: String, difference: &'static str) -> Self {
        Self { condition, difference, can_update: true }
    }

    /// Creates a hazard that no UPDATE before the conversion can resolve.
    pub(crate) fn without_update(condition: String, difference: &'static str) -> Self {
        Self { condition, difference, can_update: false }
    }
}

/// The change of one column's type.
pub(crate) struct Cast<'a> {
    /// The quoted name of the column before the statement.
    pub column: &'a str,
    pub from: &'a ColumnType,
    pub to: &'a ColumnType,
    /// Whether the statement ran in strict mode, in which a server rejects most of the values that it would otherwise
    /// adjust in its own way. Most hazards therefore exist only without strict mode.
    pub strict: bool,
    pub servers: ServerDifferences,
}

impl Cast<'_> {
    /// Returns the rows that the two servers would convert differently, or `None` if they agree on all
    /// values.
    pub(crate) fn hazard(&self) -> Option<ConversionHazard> {
        match self.from.kind {
            kind if kind.is_text() || kind.is_binary() => self.string_hazard(),
            TypeKind::Json => self.json_hazard(),
            TypeKind::Date | TypeKind::DateTime | TypeKind::Timestamp => self.date_hazard(),
            TypeKind::Float => self.float_hazard().or_else(|| self.number_hazard()),
            kind if is_number(kind) || kind == TypeKind::Year => self.number_hazard(),
            _ => None,
        }
    }

    /// Builds the SQL condition that matches the column's text against a regular expression.
    fn regexp_condition(&self, pattern: &str) -> String {
        format!("CONVERT({} USING utf8mb4) REGEXP '{pattern}'", self.column)
    }

    /// Returns how the servers differ when they convert a string column, if they do.
    fn string_hazard(&self) -> Option<ConversionHazard> {
        if self.strict {
            return None;
        }

        let ServerDifferences { one_is_mariadb, one_is_mysql_8 } = self.servers;
        let (condition, difference) = match self.to.kind {
            kind if kind.is_integer() && one_is_mariadb => (
                self.regexp_condition("^[[:space:]]*[-+]?[0-9]*([.][5-9]|[.]?[0-9]*[eE][-+]?[0-9])"),
                "MySQL rounds a number with a fraction or an exponent, where MariaDB reads only its leading digits",
            ),
            TypeKind::Date | TypeKind::DateTime | TypeKind::Timestamp if one_is_mysql_8 => (
                self.regexp_condition(":[0-9.]+[-+][0-9]+:[0-9]+"),
                "only MySQL 8 applies the time zone offset of a value",
            ),
            TypeKind::Time if one_is_mariadb => {
                (self.regexp_condition("[0-9]T[0-9]"), "only MariaDB reads the time after a `T`")
            }
            TypeKind::Set if one_is_mariadb => {
                let condition = format!(
                    "{} AND {}",
                    self.regexp_condition("^ *[0-9]+$"),
                    self.exceeds_members_condition()
                );
                return Some(ConversionHazard::without_update(condition, EXCESS_BITS));
            }
            _ => return None,
        };
        Some(ConversionHazard::new(condition, difference))
    }

    /// Returns how the servers differ when they convert a JSON column to a number, if they do.
    fn json_hazard(&self) -> Option<ConversionHazard> {
        let to_number = is_number(self.to.kind) || self.to.kind == TypeKind::Bit;
        if !to_number || !self.servers.one_is_mariadb || self.strict {
            return None;
        }

        let plain_number = if self.to.kind.is_integer() { "^-?[0-9]+$" } else { "^-?[0-9][-+.0-9e]*$" };
        Some(ConversionHazard::new(
            format!("NOT ({})", self.regexp_condition(plain_number)),
            "MariaDB converts the text of a JSON value",
        ))
    }

    /// Returns how the servers differ when they convert a DATE, DATETIME or TIMESTAMP column, if they do.
    fn date_hazard(&self) -> Option<ConversionHazard> {
        if !self.servers.one_is_mariadb {
            return None;
        }

        let column = self.column;
        let has_fraction = self.from.length.is_some_and(|digits| digits > 0);
        let may_round_out_of_range = !self.strict && has_fraction && self.from.kind == TypeKind::DateTime;
        let condition = match self.to.kind {
            TypeKind::Time => format!("MONTH({column}) = 0 AND DAY({column}) > 0"),
            TypeKind::Year if !self.strict => {
                let difference = "only MariaDB takes the year of a date";
                return Some(ConversionHazard::without_update(format!("YEAR({column}) > 0"), difference));
            }
            TypeKind::Timestamp if may_round_out_of_range => {
                format!("MICROSECOND({column}) > 0 AND {column} NOT BETWEEN '1970-01-02' AND '2038-01-18'")
            }
            TypeKind::DateTime if may_round_out_of_range && self.to.length < self.from.length => {
                format!("{column} >= '9999-12-31 23:59:59.5'")
            }
            _ => return None,
        };
        Some(ConversionHazard::new(condition, OUT_OF_RANGE))
    }

    /// Returns the differences between the servers that are specific to converting a FLOAT column.
    fn float_hazard(&self) -> Option<ConversionHazard> {
        let column = self.column;
        let to = self.to.kind;
        if to.is_integer() && self.servers.one_is_mariadb {
            return Some(ConversionHazard::without_update(format!("{column} > 9.2e18"), OUT_OF_RANGE));
        }

        // A temporal type is parsed from the printed number, so it depends on the printing as a string type does.
        let is_printed = to.is_text() || to.is_binary() || has_date(to);
        if !is_printed || self.from.decimals.is_some() || !self.servers.one_is_mysql_8 {
            return None;
        }
        Some(ConversionHazard::without_update(
            format!("ABS({column}) BETWEEN 1e-16 AND 9.9999e-5 OR ABS({column}) BETWEEN 9.9999e10 AND 1e15"),
            "only MySQL 8 prints a FLOAT of more than 12 characters with an exponent",
        ))
    }

    /// Returns how MySQL and MariaDB differ when they convert a numeric or YEAR column, if they do.
    fn number_hazard(&self) -> Option<ConversionHazard> {
        if !self.servers.one_is_mariadb {
            return None;
        }

        let column = self.column;
        let has_numeric_label = self.to.labels.iter().any(|label| label.parse::<f64>().is_ok());
        match self.to.kind {
            TypeKind::Enum | TypeKind::Set if has_numeric_label || !self.from.kind.is_integer() => {
                Some(ConversionHazard::without_update(
                    format!("{column} IS NOT NULL"),
                    "MySQL looks for a member with the text of a number, where MariaDB takes the number as an index",
                ))
            }
            TypeKind::Year if self.from.kind.is_float() => {
                let difference = "MySQL rounds a year, and MariaDB truncates it";
                Some(ConversionHazard::new(format!("{column} <> FLOOR({column})"), difference))
            }
            _ => self.number_range_hazard(),
        }
    }

    /// Returns how MySQL and MariaDB differ when they adjust a number that does not fit into the new type, if they do.
    fn number_range_hazard(&self) -> Option<ConversionHazard> {
        if self.strict {
            return None;
        }

        let column = self.column;
        let condition = match self.to.kind {
            TypeKind::Set => {
                return Some(ConversionHazard::new(
                    format!("{column} < 0 OR {}", self.exceeds_members_condition()),
                    EXCESS_BITS,
                ));
            }
            TypeKind::Time => format!("ABS({column}) > 8385959"),
            TypeKind::Bit if self.from.kind == TypeKind::Decimal => format!("{column} < 0"),
            to if has_date(to) && !self.from.kind.is_integer() => {
                format!("{column} > 0 AND {column} NOT BETWEEN 1 AND 99991231235960")
            }
            _ => return None,
        };
        Some(ConversionHazard::new(condition, OUT_OF_RANGE))
    }

    /// Builds the SQL condition for numbers with more bits than the new SET type has members.
    fn exceeds_members_condition(&self) -> String {
        format!("{} >= POW(2, {})", self.column, self.to.labels.len())
    }
}

const OUT_OF_RANGE: &str = "MySQL and MariaDB store different values for one that is out of range";
const EXCESS_BITS: &str =
    "MySQL stores the empty set for a number with excess bits, where MariaDB ignores those bits";

/// Returns whether the type is DATE, DATETIME or TIMESTAMP.
pub(crate) fn has_date(kind: TypeKind) -> bool {
    matches!(kind, TypeKind::Date | TypeKind::DateTime | TypeKind::Timestamp)
}

pub(crate) fn is_number(kind: TypeKind) -> bool {
    kind.is_integer() || kind.is_float() || kind == TypeKind::Decimal
}
