//! The overview of `piccolo --help`, which lists the commands in groups. clap has only one list.

use std::fmt::Write;

use clap::Command;

/// The headings, each with its commands. A last group has all other commands.
const GROUPS: [(&str, &[&str]); 5] = [
    ("Try it", &["dev", "call"]),
    ("Run a node", &["serve", "redis-server", "init", "certificate"]),
    ("Inspect a cluster", &["status", "top", "members", "ring", "locate"]),
    ("Change a cluster", &["config", "moves", "leave", "remove", "recover"]),
    ("Copy data", &["backup", "restore", "export", "import"]),
];

/// Replaces the list of commands in the help of `root`.
pub(super) fn with_groups(root: Command) -> Command {
    let is_grouped = |name: &&str| GROUPS.iter().any(|(_, names)| names.contains(name));
    let names = || root.get_subcommands().map(Command::get_name);
    let others: Vec<&str> = names().filter(|name| !is_grouped(name)).collect();
    let width = names().map(str::len).max().unwrap_or(0);
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS.into_iter().chain([("Other commands", &others[..])]) {
        writeln!(template, "\n{heading}:").unwrap_or_default();
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let (name, about) = (command.get_name(), command.get_about().cloned());
            writeln!(template, "  {name:width$}  {}", about.unwrap_or_default())
                .unwrap_or_default();
        }
    }
    // clap adds this command only when it parses.
    let help = format!("  {:width$}  Print the help of a command\n", "help");
    root.help_template(template + &help + "\nOptions:\n{options}")
}
