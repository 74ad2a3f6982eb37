//! A styled line of terminal output. All text is escaped when it is added, so it cannot move the cursor or
//! set a colour.

use super::text::{display_width, escape_controls, fitting_prefix};
use console::Style;

/// The style of a span of text on a colour terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tone {
    Plain,
    Strong,
    Faint,
    Good,
    Warning,
    Bad,
    /// Work in progress, and commands to type.
    Accent,
}

impl Tone {
    fn style(self) -> Style {
        let style = Style::new().force_styling(true);
        match self {
            Self::Plain => style,
            Self::Strong => style.bold(),
            Self::Faint => style.dim(),
            Self::Good => style.green(),
            Self::Warning => style.yellow(),
            Self::Bad => style.red().bold(),
            Self::Accent => style.cyan(),
        }
    }
}

/// A line that consists of spans of text, each with its own style.
#[derive(Clone, Debug, Default)]
pub(crate) struct Line(Vec<(Tone, String)>);

impl Line {
    pub(crate) fn styled(tone: Tone, text: impl AsRef<str>) -> Self {
        Self::default().with_span(tone, text)
    }

    pub(crate) fn plain(text: impl AsRef<str>) -> Self {
        Self::styled(Tone::Plain, text)
    }

    pub(crate) fn spaces(cells: usize) -> Self {
        Self::plain(" ".repeat(cells))
    }

    /// Appends `text` in the style `tone`. Escapes control characters, and replaces newlines and tabs by
    /// spaces.
    #[must_use]
    pub(crate) fn with_span(mut self, tone: Tone, text: impl AsRef<str>) -> Self {
        if !text.as_ref().is_empty() {
            self.0.push((tone, escape_controls(text.as_ref()).replace(['\n', '\t'], " ")));
        }
        self
    }

    #[must_use]
    pub(crate) fn append(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    /// Applies `tone` to every span of the line.
    #[must_use]
    pub(crate) fn restyle(self, tone: Tone) -> Self {
        Self(self.0.into_iter().map(|(_, text)| (tone, text)).collect())
    }

    /// Returns the width of the line in terminal cells.
    pub(crate) fn width(&self) -> usize {
        self.0.iter().map(|(_, text)| display_width(text)).sum()
    }

    /// Truncates the line to at most `cells` terminal cells. A truncated line ends with `mark`.
    #[must_use]
    pub(crate) fn truncate(self, cells: usize, mark: &str) -> Self {
        if self.width() <= cells {
            return self;
        }

        let mut left = cells.saturating_sub(display_width(mark));
        let mut out = Self::default();
        for (tone, text) in &self.0 {
            let head = fitting_prefix(text, left);
            left = left.saturating_sub(display_width(head));
            out = out.with_span(*tone, head);
            if head.len() < text.len() {
                break;
            }
        }
        out.with_span(Tone::Faint, fitting_prefix(mark, cells))
    }

    /// Returns the printable text without trailing spaces, with colour sequences if `colour` is set.
    pub(crate) fn render(&self, colour: bool) -> String {
        let spans = self
            .0
            .iter()
            .map(|(tone, text)| if colour { tone.style().apply_to(text).to_string() } else { text.clone() });
        spans.collect::<String>().trim_end().to_owned()
    }
}
