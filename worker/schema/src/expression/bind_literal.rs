//! Binds the operands whose meaning depends on what they are compared with.
use super::bind::{BindResult, Binder, TimestampLiteral};
use super::node::Node;
use super::number::ExactNumber;
use super::operand::OperandType;
use super::scalar::Scalar;
use super::temporal::offset_literal_to_utc;
use super::tree::{SyntaxKind, SyntaxNode};
use crate::model::{Column, TypeKind};

impl Binder<'_> {
    /// Binds an operand that is compared with `other`.
    pub(super) fn bind_compared(&self, tree: &SyntaxNode, other: &SyntaxNode) -> BindResult {
        // Some literals take their meaning from the column with which they are compared.
        match (&tree.kind, self.column_of(other)) {
            (SyntaxKind::Binary(text), Some(column)) => return bind_binary_literal(tree, text, column),
            (SyntaxKind::Number(text), Some(column))
                if text.contains(['e', 'E']) && column.ty.kind.is_float() =>
            {
                if let Some(number) = text.parse().ok().filter(|number: &f64| number.is_finite()) {
                    return Ok((Node::Literal(Scalar::Double(number)), OperandType::Double));
                }
            }
            // A literal for a TIMESTAMP is recorded for conversion to UTC, except for the zero date, which is the same
            // in every time zone.
            (SyntaxKind::Text(text), Some(column))
                if column.ty.kind == TypeKind::Timestamp && !text.starts_with("0000") =>
            {
                let utc = offset_literal_to_utc(text);
                let is_utc = utc.is_some();
                let time = utc.unwrap_or_else(|| text.clone());
                let bound =
                    self.bind_node(&SyntaxNode { kind: SyntaxKind::Text(time.clone()), ..tree.clone() });
                let literal = TimestampLiteral { range: tree.start..tree.end, time, is_utc };
                self.timestamp_literals.borrow_mut().push(literal);
                return bound;
            }
            _ => {}
        }

        // Some columns take their type from the literal with which they are compared.
        let Some((column, index)) =
            self.column_of(tree).and_then(|c| Some((c, self.table.column_index(&c.name)?)))
        else {
            return self.bind_node(tree);
        };
        let ty = match (column.ty.kind, &other.kind) {
            (TypeKind::Enum | TypeKind::Set, SyntaxKind::Number(_)) => OperandType::Exact,
            (
                TypeKind::Float | TypeKind::Double,
                SyntaxKind::Number(_) | SyntaxKind::Text(_) | SyntaxKind::Null,
            ) => OperandType::Double,
            _ => return self.bind_node(tree),
        };
        Ok((Node::Column { index, name: column.name.clone(), ty: ty.clone(), labels: Vec::new() }, ty))
    }

    /// Returns the distance below which a FLOAT(M,D) or DOUBLE(M,D) column equals a decimal literal: half a unit of the
    /// last digit that either has. BETWEEN, and IN with several values, compare without it. Returns `None` for other
    /// columns and literals.
    pub(super) fn tolerance(&self, column: &SyntaxNode, literal: &SyntaxNode) -> Option<f64> {
        let decimals = self.column_of(column).filter(|column| column.ty.kind.is_float())?.ty.decimals?;
        let SyntaxKind::Number(text) = &literal.kind else { return None };
        if text.contains(['e', 'E']) {
            return None;
        }

        let written = text.split_once('.').map_or(0, |(_, fraction)| fraction.len());
        let digits = i32::try_from(written.max(decimals as usize)).ok()?;
        Some(5.0 / 10_f64.powi(digits + 1))
    }

    fn column_of(&self, tree: &SyntaxNode) -> Option<&Column> {
        match &tree.kind {
            SyntaxKind::Column(name) => self.table.column(name),
            _ => None,
        }
    }
}

/// Binds a literal such as `0x1F`, `X'1F'` or `b'101'`, which is a string or a number according to the column.
fn bind_binary_literal(tree: &SyntaxNode, text: &str, column: &Column) -> BindResult {
    let text = text.to_ascii_lowercase();
    let (prefix, digits) = text.split_at_checked(2).unwrap_or_default();
    let digits = digits.trim_end_matches('\'');
    let is_hex = prefix.contains('x');
    let kind = column.ty.kind;

    let bound = if kind.is_binary() && is_hex {
        let byte = |pair| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok();
        let bytes: Option<Vec<u8>> = digits.as_bytes().rchunks(2).rev().map(byte).collect();
        bytes.map(|bytes| (Node::Literal(Scalar::Bytes(bytes.into())), OperandType::Bytes(0)))
    } else if (kind.is_integer() || kind == TypeKind::Bit) && prefix != "x'" {
        // MariaDB treats `X'1F'` as a string even here, so that form is rejected. So is a number of more than 32 bits,
        // because servers compare a larger number as a DOUBLE.
        let number = u32::from_str_radix(digits, if is_hex { 16 } else { 2 }).ok().map(i128::from);
        number.map(|n| (Node::Literal(Scalar::Int(n)), OperandType::Number(ExactNumber::from_integer(n))))
    } else {
        None
    };

    let advice = || {
        format!("`{text}` cannot be compared with column {}; write a decimal number or a string", column.name)
    };
    bound.map_or_else(|| Binder::fail(tree, advice()), Ok)
}
