//! Lexer for MySQL's and MariaDB's SQL text.

mod append;
mod cursor;
mod lexer;
mod script;
mod text_edit;
mod token;

pub(crate) use append::append;
pub use cursor::Cursor;
pub(crate) use lexer::{ExecutableComment, tokens_and_comments};
pub use lexer::{LexError, resolve_executable_comments, tokenize, tokenize_or_empty};
pub use script::{editable_statement, split_statements};
pub(crate) use text_edit::{TextEdit, apply_edits};
pub use token::without_set_statement;
pub use token::{Token, TokenKind};
