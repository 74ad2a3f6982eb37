//! Renders the help for `-h`, which fits on one screen, and the usage that follows a mistake in the arguments.

use super::content::{EXAMPLES, GROUPS, MAIN_FLAGS, MIGRATE_EXAMPLE};
use super::{COMMAND_INDENT, FLAG_INDENT, HelpPage, complete_page, find_command, text_of};
use crate::terminal::{Line, Screen, wrap};
use clap::{Arg, Command};

/// A screen of 24 lines also has to hold the shell's next prompt.
const MAX_LINES: usize = 23;

/// Renders the help of the command that `words` name: all of it if that fits on a screen, and otherwise its main parts.
pub(crate) fn render_brief_help(mut root: Command, words: &[String]) -> String {
    root.build();
    let (command, path) = find_command(&root, words);
    let screen = Screen::detect();

    let complete = complete_page(&root, command, &path, &screen);
    if complete.lines.len() <= MAX_LINES {
        return complete.render(&screen);
    }

    let mut page = HelpPage::new(&screen);
    page.add_text(&text_of(command.get_about()));
    page.add_text(&format!("\n{}", command.clone().render_usage()));
    if path.is_empty() {
        page.add_command_groups(&root);
    } else {
        page.add_command_names(command);
        page.add_main_arguments(command, &root, &path);
    }
    page.add_first_example(&root, &path);
    page.add_text(&format!("\n`{}` describes everything.", help_command(&root, &path, "--help")));
    page.render(&screen)
}

/// Renders the usage line of the command that `words` name, with an example.
pub(crate) fn render_usage(mut root: Command, words: &[String]) -> String {
    root.build();
    let (command, path) = find_command(&root, words);
    let screen = Screen::detect();

    let mut page = HelpPage::new(&screen);
    page.add_text(&command.clone().render_usage().to_string());
    page.add_first_example(&root, &path);
    page.add_text(&format!("\n`{}` describes the command.", help_command(&root, &path, "-h")));
    page.render(&screen)
}

/// Returns the command that requests the help, as the user has to type it in a shell or in the interactive mode.
fn help_command(root: &Command, path: &[&str], flag: &str) -> String {
    let program: &[&str] = if root.is_no_binary_name_set() { &[] } else { &["dmctl"] };
    [program, path, &[flag]].concat().join(" ")
}

impl HelpPage {
    fn add_command_groups(&mut self, root: &Command) {
        let is_grouped = |name: &str| GROUPS.iter().any(|(_, names)| names.contains(&name));
        let others = Vec::from_iter(visible_commands(root).filter(|name| !is_grouped(name)));

        let mut rows =
            Vec::from_iter(GROUPS.iter().map(|(title, names)| (title.to_string(), names.join(", "))));
        rows.push(("Other".to_owned(), others.join(", ")));
        self.add_list("Commands", FLAG_INDENT, rows);
    }

    fn add_command_names(&mut self, command: &Command) {
        let names = Vec::from_iter(visible_commands(command));
        if names.is_empty() {
            return;
        }
        self.add_title("Commands");
        let parts = wrap(&names.join(", "), self.width.saturating_sub(2));
        self.lines.extend(parts.iter().map(|part| Line::plain(format!("  {part}"))));
    }

    /// Lists the arguments and flags that [`MAIN_FLAGS`] selects, or else all flags with the start of their descriptions.
    fn add_main_arguments(&mut self, command: &Command, root: &Command, path: &[&str]) {
        if let Some((_, flags)) = MAIN_FLAGS.iter().find(|(name, _)| path == [*name]) {
            let rows = flags.iter().map(|(flag, summary)| (flag.to_string(), summary.to_string()));
            return self.add_list("Main arguments", COMMAND_INDENT + 2, rows.collect());
        }

        let is_own = |arg: &&Arg| root.get_arguments().all(|global| global.get_id() != arg.get_id());
        let arguments = command.get_arguments().filter(is_own).filter(|arg| !arg.is_hide_set());
        let rows = arguments.map(|arg| (arg.to_string(), first_clause(&text_of(arg.get_help()))));
        self.add_list("Arguments", FLAG_INDENT, rows.collect());
    }

    fn add_first_example(&mut self, root: &Command, path: &[&str]) {
        let is_of_command = |text: &&str| text.split(' ').take(path.len()).eq(path.iter().copied());
        let example = std::iter::once(MIGRATE_EXAMPLE).chain(EXAMPLES.iter().copied()).find(is_of_command);
        // The interactive mode cannot run `migrate`, which is the program's first example.
        let is_interactive_overview = path.is_empty() && root.is_no_binary_name_set();
        if let Some(example) = example
            && !is_interactive_overview
        {
            self.add_title("Example");
            self.lines.push(Line::plain(format!("  dmctl {example}")));
        }
    }
}

fn visible_commands(command: &Command) -> impl Iterator<Item = &str> {
    let visible = command.get_subcommands().filter(|command| !command.is_hide_set());
    visible.map(Command::get_name).filter(|name| *name != "help")
}

fn first_clause(text: &str) -> String {
    let end = [". ", "; "].iter().filter_map(|mark| text.find(mark)).min();
    text[..end.unwrap_or(text.len())].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Root;
    use clap::CommandFactory;

    #[test]
    fn the_main_flags_exist() {
        let root = Root::command();
        for (name, flags) in MAIN_FLAGS {
            let command = root.find_subcommand(name).unwrap();
            for long in flags.iter().filter_map(|(flag, _)| flag.strip_prefix("--")?.split(' ').next()) {
                assert!(command.get_arguments().any(|arg| arg.get_long() == Some(long)), "{name} --{long}");
            }
        }
    }
}
