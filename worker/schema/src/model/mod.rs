//! Table definitions, with the detail that is needed to decode and apply row events.

mod adapt_alter;
mod alter;
mod alter_columns;
mod alter_keys;
mod column;
mod column_parser;
mod column_tokens;
mod create;
mod diff;
mod error;
mod foreign_keys;
mod from_table_map;
pub(crate) mod initial_value;
mod key;
mod key_parser;
mod parse_helpers;
mod print;
mod show_create;
mod string_size;
mod table;
#[cfg(test)]
mod tests;
mod timestamps;
mod type_names;
mod types;
mod types_parser;
mod utf8;
mod verbatim;
mod verify;

pub(crate) use column::same_name;
pub use column::{Column, Generated};
pub(crate) use column_tokens::defined_column_tokens;
pub use diff::{ColumnAttribute, Difference, TableOption};
pub use error::ModelError;
pub use from_table_map::create_table_from_map;
pub use key::{ForeignKey, Key, KeyPart};
pub use print::format_on_one_line;
pub(crate) use print::{format_data_type, format_foreign_key, format_key};
pub use show_create::repair_show_create;
pub use table::{TableDefaults, TableModel};
pub use timestamps::implicit_timestamp_attributes;
pub use type_names::with_portable_types;
pub use types::{ColumnType, TypeKind};
pub use utf8::utf8_alias_offsets;
pub use verbatim::Verbatim;
