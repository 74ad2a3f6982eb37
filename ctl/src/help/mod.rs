//! Renders the help from clap's definitions. clap's own help cannot group commands.

mod brief;
mod content;

pub(crate) use brief::{render_brief_help, render_usage};

use crate::terminal::{Line, Screen, Tone, display_width, wrap};
use clap::{Arg, Command};
use content::{EXAMPLES, FIRST_STEPS, GROUPS};

const MAX_WIDTH: usize = 80;
const COMMAND_INDENT: usize = 19;
const FLAG_INDENT: usize = 28;

/// Returns the innermost subcommand of `root` that `words` name, and the names that lead to it.
pub(crate) fn find_command<'a>(root: &'a Command, words: &[String]) -> (&'a Command, Vec<&'a str>) {
    let mut command = root;
    let mut path = Vec::new();
    for word in words.iter().filter(|word| *word != "help") {
        if let Some(subcommand) = command.find_subcommand(word) {
            command = subcommand;
            path.push(command.get_name());
        }
    }
    (command, path)
}

/// Renders the complete help of the command that `words` name.
pub(crate) fn render_help(mut root: Command, words: &[String]) -> String {
    root.build();
    let (command, path) = find_command(&root, words);
    let screen = Screen::detect();
    complete_page(&root, command, &path, &screen).render(&screen)
}

fn complete_page(root: &Command, command: &Command, path: &[&str], screen: &Screen) -> HelpPage {
    let mut page = HelpPage::new(screen);
    page.add_text(&text_of(command.get_long_about().or(command.get_about())));
    page.add_text(&format!("\n{}", command.clone().render_usage()));
    if path.is_empty() {
        page.add_overview(root);
    } else {
        page.add_commands("Commands", command.get_subcommands().filter(|c| c.get_name() != "help"), false);
        page.add_own_arguments(command, root);
        page.add_global_flags(root);
        page.add_examples(path);
    }
    if let Some(text) = command.get_after_long_help().or(command.get_after_help()) {
        page.add_text(&format!("\n{text}"));
    }
    page
}

struct HelpPage {
    width: usize,
    lines: Vec<Line>,
}

impl HelpPage {
    fn new(screen: &Screen) -> Self {
        Self { width: screen.columns.min(MAX_WIDTH), lines: Vec::new() }
    }

    fn render(&self, screen: &Screen) -> String {
        screen.render(&self.lines) + "\n"
    }

    fn add_overview(&mut self, root: &Command) {
        for (title, names) in GROUPS {
            self.add_commands(title, names.iter().filter_map(|name| root.find_subcommand(name)), true);
        }
        let has_group = |name| GROUPS.iter().any(|(_, names)| names.contains(&name));
        self.add_commands("Other", root.get_subcommands().filter(|c| !has_group(c.get_name())), true);
        self.add_arguments("Global flags", root.get_arguments());
        // The examples are shell commands, which the interactive mode does not accept.
        if !root.is_no_binary_name_set() {
            self.add_title("Examples");
            self.add_text(FIRST_STEPS);
        }
    }

    /// Lists the visible `commands`. A `brief` description ends before its first colon or semicolon.
    fn add_commands<'a>(&mut self, title: &str, commands: impl Iterator<Item = &'a Command>, brief: bool) {
        let rows = commands.filter(|command| !command.is_hide_set()).map(|command| {
            let mut about = text_of(command.get_about());
            if brief && let Some(end) = about.find([':', ';']) {
                about.truncate(end);
            }
            (command.get_name().to_owned(), about)
        });
        self.add_list(title, COMMAND_INDENT, rows.collect());
    }

    fn add_own_arguments(&mut self, command: &Command, root: &Command) {
        let is_own = |arg: &&Arg| root.get_arguments().all(|global| global.get_id() != arg.get_id());
        self.add_arguments("Arguments", command.get_positionals());

        let mut flags: Vec<&Arg> =
            command.get_arguments().filter(|arg| !arg.is_positional()).filter(is_own).collect();
        while let Some(heading) = flags.first().copied().map(Arg::get_help_heading) {
            let group = flags.extract_if(.., |arg| arg.get_help_heading() == heading);
            self.add_arguments(heading.unwrap_or("Flags"), group);
        }
    }

    fn add_arguments<'a>(&mut self, title: &str, arguments: impl Iterator<Item = &'a Arg>) {
        let rows = arguments.filter(|arg| !arg.is_hide_set()).map(|arg| {
            let short = arg.get_short().map(|short| format!("-{short}, ")).unwrap_or_default();
            (format!("{short}{arg}"), describe_argument(arg))
        });
        self.add_list(title, FLAG_INDENT, rows.collect());
    }

    fn add_global_flags(&mut self, root: &Command) {
        let flags = root.get_arguments().filter(|arg| arg.is_global_set() && !arg.is_hide_set());
        let names = flags.filter_map(|arg| {
            let short = arg.get_short().map(|short| format!("-{short}/")).unwrap_or_default();
            Some(format!("{short}--{}", arg.get_long()?))
        });
        self.add_title("Global flags (see `dmctl --help`)");
        let parts = wrap(&names.collect::<Vec<_>>().join(", "), self.width.saturating_sub(2));
        self.lines.extend(parts.iter().map(|part| Line::plain(format!("  {part}"))));
    }

    fn add_examples(&mut self, path: &[&str]) {
        let examples =
            EXAMPLES.iter().filter(|text| text.split(' ').take(path.len()).eq(path.iter().copied()));
        let lines: Vec<Line> = examples.map(|text| Line::plain(format!("  dmctl {text}"))).collect();
        if !lines.is_empty() {
            self.add_title("Examples");
            self.lines.extend(lines);
        }
    }

    /// Lists names with their descriptions, which start in column `indent`.
    fn add_list(&mut self, title: &str, indent: usize, rows: Vec<(String, String)>) {
        if !rows.is_empty() {
            self.add_title(title);
        }

        let indent = indent.min(self.width / 2);
        for (name, description) in rows {
            let mut head = Line::spaces(2).with_span(Tone::Accent, &name);
            if display_width(&name) + 4 > indent || description.is_empty() {
                self.lines.push(std::mem::take(&mut head));
            }
            for part in wrap(&description, self.width - indent) {
                let padding = Line::spaces(indent - head.width());
                self.lines.push(std::mem::take(&mut head).append(padding).with_span(Tone::Plain, part));
            }
        }
    }

    fn add_title(&mut self, title: &str) {
        self.lines.extend([Line::default(), Line::styled(Tone::Strong, format!("{title}:"))]);
    }

    /// Wraps each line of `text`. An indented line is a command, which must stay intact to be copied.
    fn add_text(&mut self, text: &str) {
        for line in text.lines() {
            if line.is_empty() || line.starts_with(' ') {
                self.lines.push(Line::plain(line));
            } else {
                self.lines.extend(wrap(line, self.width).into_iter().map(Line::plain));
            }
        }
    }
}

fn text_of(text: Option<&impl ToString>) -> String {
    text.map(ToString::to_string).unwrap_or_default()
}

/// Returns the help text of `arg`, followed by its possible values and its default.
fn describe_argument(arg: &Arg) -> String {
    if arg.get_id() == "help" {
        return "Print a summary (-h), or the complete help (--help)".to_owned();
    }
    let mut text = text_of(arg.get_long_help().or(arg.get_help()));
    if !arg.get_action().takes_values() {
        return text;
    }

    let values = arg.get_possible_values().into_iter().filter(|value| !value.is_hide_set());
    let values = values.map(|value| match value.get_help() {
        Some(help) => format!("{} ({help})", value.get_name()),
        None => value.get_name().to_owned(),
    });
    let values = values.collect::<Vec<_>>().join(", ");
    if !values.is_empty() && !arg.is_hide_possible_values_set() {
        text.push_str(&format!(" [values: {values}]"));
    }

    let defaults: Vec<_> = arg.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
    if !defaults.is_empty() && !arg.is_hide_default_value_set() {
        text.push_str(&format!(" [default: {}]", defaults.join(",")));
    }
    text
}
