//! Column types.

use crate::quote::quote_string;

/// A data type without its parameters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[allow(missing_docs)]
pub enum TypeKind {
    TinyInt,
    SmallInt,
    MediumInt,
    Int,
    BigInt,
    Decimal,
    Float,
    Double,
    Bit,
    Year,
    Date,
    Time,
    DateTime,
    Timestamp,
    Char,
    VarChar,
    Binary,
    VarBinary,
    TinyBlob,
    Blob,
    MediumBlob,
    LongBlob,
    TinyText,
    Text,
    MediumText,
    LongText,
    Enum,
    Set,
    /// JSON; on MariaDB an alias of LONGTEXT.
    Json,
    /// Any spatial type.
    Geometry,
    Vector,
    Inet4,
    Inet6,
    Uuid,
    /// MariaDB's XMLTYPE, a LONGTEXT.
    Xml,
}

impl TypeKind {
    /// Returns the SQL keyword of the type.
    pub fn name(self) -> &'static str {
        use TypeKind::*;
        match self {
            TinyInt => "TINYINT",
            SmallInt => "SMALLINT",
            MediumInt => "MEDIUMINT",
            Int => "INT",
            BigInt => "BIGINT",
            Decimal => "DECIMAL",
            Float => "FLOAT",
            Double => "DOUBLE",
            Bit => "BIT",
            Year => "YEAR",
            Date => "DATE",
            Time => "TIME",
            DateTime => "DATETIME",
            Timestamp => "TIMESTAMP",
            Char => "CHAR",
            VarChar => "VARCHAR",
            Binary => "BINARY",
            VarBinary => "VARBINARY",
            TinyBlob => "TINYBLOB",
            Blob => "BLOB",
            MediumBlob => "MEDIUMBLOB",
            LongBlob => "LONGBLOB",
            TinyText => "TINYTEXT",
            Text => "TEXT",
            MediumText => "MEDIUMTEXT",
            LongText => "LONGTEXT",
            Enum => "ENUM",
            Set => "SET",
            Json => "JSON",
            Geometry => "GEOMETRY",
            Vector => "VECTOR",
            Inet4 => "INET4",
            Inet6 => "INET6",
            Uuid => "UUID",
            Xml => "XMLTYPE",
        }
    }

    /// Returns whether this is one of TINYINT to BIGINT.
    pub fn is_integer(self) -> bool {
        use TypeKind::*;
        matches!(self, TinyInt | SmallInt | MediumInt | Int | BigInt)
    }

    /// Returns whether this is a character string type, whose bytes are in a character set.
    pub fn is_text(self) -> bool {
        use TypeKind::*;
        matches!(self, Char | VarChar | TinyText | Text | MediumText | LongText | Xml)
    }

    /// Returns whether this is one of TINYTEXT to LONGTEXT.
    pub(super) fn is_sized_text(self) -> bool {
        use TypeKind::*;
        matches!(self, TinyText | Text | MediumText | LongText)
    }

    /// Returns whether this is a TEXT or BLOB type, whose name determines its size.
    pub fn is_text_or_blob(self) -> bool {
        use TypeKind::*;
        self.is_sized_text() || matches!(self, TinyBlob | Blob | MediumBlob | LongBlob)
    }

    /// Returns whether columns of this type have a character set: character strings, ENUM and SET.
    pub fn has_charset(self) -> bool {
        self.is_text() || matches!(self, TypeKind::Enum | TypeKind::Set)
    }

    /// Returns whether this is a binary string type.
    pub fn is_binary(self) -> bool {
        use TypeKind::*;
        matches!(self, Binary | VarBinary | TinyBlob | Blob | MediumBlob | LongBlob)
    }

    /// Returns whether this is FLOAT or DOUBLE.
    pub fn is_float(self) -> bool {
        matches!(self, TypeKind::Float | TypeKind::Double)
    }

    /// Returns the smallest BLOB type that holds `length` bytes, or the smallest TEXT type if `text` is set.
    pub(super) fn smallest_for_length(length: u64, text: bool) -> TypeKind {
        use TypeKind::*;
        match (length, text) {
            (0..=0xff, true) => TinyText,
            (0x100..=0xffff, true) => Text,
            (0x1_0000..=0xff_ffff, true) => MediumText,
            (_, true) => LongText,
            (0..=0xff, false) => TinyBlob,
            (0x100..=0xffff, false) => Blob,
            (0x1_0000..=0xff_ffff, false) => MediumBlob,
            (_, false) => LongBlob,
        }
    }
}

/// A column's type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ColumnType {
    /// The type without its parameters.
    pub kind: TypeKind,
    /// First number in parentheses: characters, bytes, digits, bits, or fractional digits of a time.
    pub length: Option<u32>,
    /// Second number: digits after the point.
    pub decimals: Option<u32>,
    /// UNSIGNED (ZEROFILL implies it).
    pub unsigned: bool,
    /// Members of ENUM and SET, in order.
    pub labels: Vec<String>,
}

impl ColumnType {
    /// Formats the parenthesised parameters of the type, such as `(10,2)`. Returns an empty string if there
    /// are none.
    pub(crate) fn format_parameters(&self) -> String {
        match self {
            Self { kind: TypeKind::Enum | TypeKind::Set, labels, .. } => {
                let labels: Vec<String> = labels.iter().map(|l| quote_string(l)).collect();
                format!("({})", labels.join(","))
            }
            // The type name already determines the size.
            Self { kind, .. } if kind.is_text_or_blob() => String::new(),
            Self { length: Some(n), decimals: Some(d), .. } => format!("({n},{d})"),
            Self { length: Some(n), .. } => format!("({n})"),
            _ => String::new(),
        }
    }

    /// Creates a type without parameters.
    pub fn plain(kind: TypeKind) -> Self {
        ColumnType { kind, length: None, decimals: None, unsigned: false, labels: Vec::new() }
    }
}
