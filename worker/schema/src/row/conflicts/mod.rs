//! Decides which changes must keep their order.
//!
//! Changes that share a conflict token (`tokens`) are never applied concurrently. `merge_order` says which of them may
//! still pass each other within a batch.

pub(super) mod change_tokens;
pub(super) mod foreign_key_order;
pub(super) mod key_column;
pub(super) mod merge_order;
pub(super) mod order_rule;
pub(super) mod tokens;
