//! The sql_mode flags and the server family, which determine how a statement is parsed.

/// The sql_mode flags that affect the parsing of DDL. The bits are those of `Q_SQL_MODE_CODE` in a QUERY
/// event, and the constants are the same on MySQL and MariaDB. One otherwise unused bit records the server
/// family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Hash)]
pub struct SqlMode {
    bits: u64,
}

/// Precedes the DDL that a user is advised to run. MySQL's default mode rejects a table that has a zero date in a row or
/// as a default. Strict mode stays on, so that the DDL truncates no value.
pub const ALLOW_ZERO_DATES_SQL: &str = "SET sql_mode = 'STRICT_ALL_TABLES,ALLOW_INVALID_DATES'";

impl SqlMode {
    /// `REAL_AS_FLOAT`: REAL means FLOAT.
    pub const REAL_AS_FLOAT: u64 = 1;
    /// `ANSI_QUOTES`: double quotes delimit identifiers.
    pub const ANSI_QUOTES: u64 = 4;
    /// `NO_BACKSLASH_ESCAPES`: a backslash in a string is an ordinary character.
    pub const NO_BACKSLASH_ESCAPES: u64 = 1 << 20;
    /// `ORACLE`: on MariaDB, enables Oracle's types and changes the meaning of DATE.
    pub const ORACLE: u64 = 1 << 9;
    /// `MAXDB`: TIMESTAMP means DATETIME.
    pub const MAXDB: u64 = 1 << 12;
    /// Not a server flag. Marks a statement from MariaDB, which interprets some definitions differently from
    /// MySQL.
    pub const MARIADB: u64 = 1 << 62;

    /// Creates a mode from the bits in a QUERY event.
    pub const fn from_bits(bits: u64) -> Self {
        SqlMode { bits }
    }

    /// Returns this mode with the server family set to MariaDB or MySQL.
    #[must_use]
    pub const fn with_mariadb(self, mariadb: bool) -> Self {
        let bits = self.bits & !Self::MARIADB;
        SqlMode { bits: if mariadb { bits | Self::MARIADB } else { bits } }
    }

    /// Returns only the flags that still apply to a statement in canonical form, which does not depend on
    /// quoting modes.
    #[must_use]
    pub const fn for_canonical_sql(self) -> Self {
        SqlMode { bits: self.bits & (Self::REAL_AS_FLOAT | Self::MARIADB) }
    }

    /// Returns whether the statement comes from MariaDB.
    pub const fn is_mariadb(self) -> bool {
        self.bits & Self::MARIADB != 0
    }

    /// Returns whether `ORACLE` is set, which only matters on MariaDB.
    pub const fn is_oracle(self) -> bool {
        self.bits & Self::ORACLE != 0
    }

    /// Returns whether `MAXDB` is set, so that TIMESTAMP means DATETIME.
    pub const fn is_maxdb(self) -> bool {
        self.bits & Self::MAXDB != 0
    }

    /// Returns whether `STRICT_TRANS_TABLES` or `STRICT_ALL_TABLES` is set.
    pub const fn is_strict(self) -> bool {
        self.bits & (0b11 << 21) != 0
    }

    /// Returns whether MariaDB's `EMPTY_STRING_IS_NULL` is set. MySQL uses the same bit for another flag.
    pub const fn empty_string_is_null(self) -> bool {
        self.is_mariadb() && self.bits & (1 << 32) != 0
    }

    /// Returns whether excess fractional seconds are truncated rather than rounded: on MySQL with
    /// `TIME_TRUNCATE_FRACTIONAL`, and on MariaDB without `TIME_ROUND_FRACTIONAL`.
    pub const fn truncates_fractions(self) -> bool {
        if self.is_mariadb() { self.bits & (1 << 34) == 0 } else { self.bits & (1 << 32) != 0 }
    }

    /// Returns the raw bits.
    pub const fn bits(self) -> u64 {
        self.bits
    }

    /// Returns whether double quotes delimit identifiers.
    pub const fn ansi_quotes(self) -> bool {
        self.bits & Self::ANSI_QUOTES != 0
    }

    /// Returns whether a backslash in a string is an ordinary character.
    pub const fn no_backslash_escapes(self) -> bool {
        self.bits & Self::NO_BACKSLASH_ESCAPES != 0
    }

    /// Returns whether REAL means FLOAT.
    pub const fn real_as_float(self) -> bool {
        self.bits & Self::REAL_AS_FLOAT != 0
    }
}
