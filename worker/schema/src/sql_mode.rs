//! What changes how text is read: the part of sql_mode that does, and whose server has read it.

/// The sql_mode flags that change how DDL text is read. Bits as in the `Q_SQL_MODE_CODE` status variable of a
/// QUERY event; the same on MySQL and MariaDB. One bit that neither has says whose it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Hash)]
pub struct SqlMode {
    bits: u64,
}

impl SqlMode {
    /// `REAL_AS_FLOAT`: REAL means FLOAT.
    pub const REAL_AS_FLOAT: u64 = 1;
    /// `ANSI_QUOTES`: double quotes hold identifiers.
    pub const ANSI_QUOTES: u64 = 4;
    /// `NO_BACKSLASH_ESCAPES`: a backslash in a string stands for itself.
    pub const NO_BACKSLASH_ESCAPES: u64 = 1 << 20;
    /// `ORACLE`: at MariaDB, types of another server and another meaning of DATE.
    pub const ORACLE: u64 = 1 << 9;
    /// `MAXDB`: TIMESTAMP means DATETIME.
    pub const MAXDB: u64 = 1 << 12;
    /// No mode of a server: MariaDB has read the text, which makes something else of some definitions than MySQL.
    pub const MARIADB: u64 = 1 << 62;

    /// From the bits of a QUERY event.
    pub const fn from_bits(bits: u64) -> Self {
        SqlMode { bits }
    }

    /// From the text of `@@sql_mode`.
    pub fn from_names(names: &str) -> Self {
        let mut bits = 0;
        for name in names.split(',').map(str::trim) {
            bits |= match name.to_ascii_uppercase().as_str() {
                "REAL_AS_FLOAT" => Self::REAL_AS_FLOAT,
                "ANSI_QUOTES" => Self::ANSI_QUOTES,
                "ANSI" | "DB2" | "MAXDB" | "MSSQL" | "ORACLE" | "POSTGRESQL" => {
                    Self::ANSI_QUOTES
                        | if name.eq_ignore_ascii_case("ANSI") { Self::REAL_AS_FLOAT } else { 0 }
                }
                "NO_BACKSLASH_ESCAPES" => Self::NO_BACKSLASH_ESCAPES,
                _ => 0,
            };
        }
        SqlMode { bits }
    }

    /// The same, read by this family's server.
    #[must_use]
    pub const fn read_by(self, mariadb: bool) -> Self {
        let bits = self.bits & !Self::MARIADB;
        SqlMode { bits: if mariadb { bits | Self::MARIADB } else { bits } }
    }

    /// What still matters once a text is in canonical form, which needs no quoting modes.
    #[must_use]
    pub const fn of_canonical(self) -> Self {
        SqlMode { bits: self.bits & (Self::REAL_AS_FLOAT | Self::MARIADB) }
    }

    /// MariaDB has read the text.
    pub const fn is_mariadb(self) -> bool {
        self.bits & Self::MARIADB != 0
    }

    /// ORACLE, which matters at MariaDB.
    pub const fn is_oracle(self) -> bool {
        self.bits & Self::ORACLE != 0
    }

    /// TIMESTAMP means DATETIME.
    pub const fn is_maxdb(self) -> bool {
        self.bits & Self::MAXDB != 0
    }

    /// `STRICT_TRANS_TABLES` or `STRICT_ALL_TABLES`.
    pub const fn is_strict(self) -> bool {
        self.bits & (0b11 << 21) != 0
    }

    /// MariaDB's `EMPTY_STRING_IS_NULL`. MySQL uses the same bit for another flag.
    pub const fn empty_string_is_null(self) -> bool {
        self.is_mariadb() && self.bits & (1 << 32) != 0
    }

    /// Excess fractional seconds are truncated, not rounded: MySQL with `TIME_TRUNCATE_FRACTIONAL`, and MariaDB without
    /// `TIME_ROUND_FRACTIONAL`.
    pub const fn truncates_fractions(self) -> bool {
        if self.is_mariadb() { self.bits & (1 << 34) == 0 } else { self.bits & (1 << 32) != 0 }
    }

    /// All bits as given.
    pub const fn bits(self) -> u64 {
        self.bits
    }

    /// Double quotes hold identifiers.
    pub const fn ansi_quotes(self) -> bool {
        self.bits & Self::ANSI_QUOTES != 0
    }

    /// Backslashes in strings stand for themselves.
    pub const fn no_backslash_escapes(self) -> bool {
        self.bits & Self::NO_BACKSLASH_ESCAPES != 0
    }

    /// REAL means FLOAT.
    pub const fn real_as_float(self) -> bool {
        self.bits & Self::REAL_AS_FLOAT != 0
    }
}
