// SHIM
pub use crate::{checkpoint::stored, tables::*};
