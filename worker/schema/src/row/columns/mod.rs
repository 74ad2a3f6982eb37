//! How each source column maps to its target column, and whether its values fit there.
//!
//! Most of this is decided once per table. `plan` has the result, a `ColumnPlan`, which the other directories read for
//! every value. `fit` compares the two types, and `value_check` checks single values if the target's type is narrower.

pub(super) mod auto_datetimes;
pub(super) mod capacity;
pub(super) mod enums_as_text;
pub(super) mod extracted;
pub(super) mod fit;
pub(super) mod latin1;
pub(super) mod members;
pub(super) mod omitted_value;
pub(super) mod plan;
pub(super) mod shown_value;
pub(super) mod strict_mode;
pub(super) mod value_check;
pub(super) mod value_rules;
