//! Builds and joins the blocks of lines that make up a view.

use crate::terminal::{Line, Screen, Tone, wrap};

/// Joins the non-empty blocks with an empty line between them.
pub(super) fn join_blocks(blocks: impl IntoIterator<Item = Vec<Line>>) -> Vec<Line> {
    let blocks: Vec<Vec<Line>> = blocks.into_iter().filter(|block| !block.is_empty()).collect();
    blocks.join(&Line::default())
}

/// Wraps `text` to the width of the screen, in one style.
pub(super) fn paragraph(tone: Tone, text: &str, screen: &Screen) -> Vec<Line> {
    wrap(text, screen.columns).into_iter().map(|part| Line::styled(tone, part)).collect()
}
