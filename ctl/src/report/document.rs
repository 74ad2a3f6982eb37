//! A document of plain text, independent of its format.

/// How much attention a notice needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Level {
    Note,
    Warning,
    Problem,
}

/// The title of a column, by the kind of its values.
#[derive(Clone, Copy)]
pub(super) enum Column {
    Text(&'static str),
    Number(&'static str),
    Time(&'static str),
}

impl Column {
    pub(super) fn title(self) -> &'static str {
        let (Self::Text(title) | Self::Number(title) | Self::Time(title)) = self;
        title
    }
}

pub(super) enum Block {
    Heading(String),
    Subheading(String),
    Paragraph(String),
    List(Vec<String>),
    Table {
        columns: Vec<Column>,
        rows: Vec<Vec<String>>,
    },
    /// Text that the reader may copy, in which every character counts.
    Code {
        language: &'static str,
        text: String,
    },
    Notice {
        level: Level,
        label: String,
        text: String,
        advice: String,
    },
}

pub(super) struct Document {
    pub title: String,
    pub blocks: Vec<Block>,
}

impl Document {
    pub(super) fn heading(&mut self, text: &str) {
        self.blocks.push(Block::Heading(text.to_owned()));
    }

    pub(super) fn subheading(&mut self, text: impl Into<String>) {
        self.blocks.push(Block::Subheading(text.into()));
    }

    pub(super) fn paragraph(&mut self, text: impl Into<String>) {
        self.blocks.push(Block::Paragraph(text.into()));
    }

    /// Adds a list, unless it is empty.
    pub(super) fn list(&mut self, items: Vec<String>) {
        if !items.is_empty() {
            self.blocks.push(Block::List(items));
        }
    }

    /// Adds a table, unless it is empty.
    pub(super) fn table(&mut self, columns: impl Into<Vec<Column>>, rows: Vec<Vec<String>>) {
        if !rows.is_empty() {
            self.blocks.push(Block::Table { columns: columns.into(), rows });
        }
    }

    /// Adds code, unless it is empty.
    pub(super) fn code(&mut self, language: &'static str, text: String) {
        if !text.is_empty() {
            self.blocks.push(Block::Code { language, text });
        }
    }
}
