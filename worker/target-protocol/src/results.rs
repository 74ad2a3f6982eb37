//! The rows of several statements that were sent together.

use mysql_async::{Row, prelude::FromRow};

use crate::error::TargetError;

/// Result sets, consumed in the order of their statements.
pub(crate) struct ResultSets(std::vec::IntoIter<Vec<Row>>);

impl ResultSets {
    pub(crate) fn new(all: Vec<Vec<Row>>) -> Self {
        Self(all.into_iter())
    }

    /// Returns the rows of the next result set.
    pub(crate) fn rows<T: FromRow>(&mut self) -> Result<Vec<T>, TargetError> {
        let exhausted = || TargetError::Misuse {
            message: "more result sets were read than statements were sent".to_owned(),
        };
        convert_rows(self.0.next().ok_or_else(exhausted)?)
    }

    /// Returns the first row of the next result set.
    pub(crate) fn first<T: FromRow>(&mut self) -> Result<Option<T>, TargetError> {
        Ok(self.rows()?.into_iter().next())
    }

    /// Skips the result sets of the next `statements` statements.
    pub(crate) fn skip(mut self, statements: usize) -> Self {
        for _ in 0..statements {
            self.0.next();
        }
        self
    }
}

pub(crate) fn convert_rows<T: FromRow>(rows: Vec<Row>) -> Result<Vec<T>, TargetError> {
    let unexpected = |_| TargetError::Corrupt {
        what: "a query result from the target".to_owned(),
        message: "a column has an unexpected type".to_owned(),
    };
    rows.into_iter().map(|row| T::from_row_opt(row).map_err(unexpected)).collect()
}
