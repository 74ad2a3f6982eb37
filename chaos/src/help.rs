//! Shortens the program's help, in which the benchmarks would hide the other commands.
use clap::Command;

const NAMES_PER_LINE: usize = 5;

/// Moves the benchmarks from the list of commands into a section that has only their names.
pub(crate) fn group_benchmarks(program: Command) -> Command {
    let names = program.get_subcommands().map(Command::get_name).filter(|name| name.starts_with("bench"));
    let mut names = Vec::from_iter(names.map(str::to_owned));
    names.sort();
    let lines = Vec::from_iter(names.chunks(NAMES_PER_LINE).map(|names| format!("  {}", names.join(", "))));
    let section = format!("Benchmarks (`dm-chaos help NAME` describes one):\n{}", lines.join(",\n"));

    let mut program = program.after_help(section);
    for name in &names {
        program = program.mut_subcommand(name, |command| command.hide(true));
    }
    program
}
