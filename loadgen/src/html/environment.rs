//! The command line, without its secrets, and the machine.

use std::ffi::OsString;

use piccolo_os::read_proc;
use piccolo_program::process_list::{self, REDACTED};
use piccolo_text::shell::quoted;

/// The arguments of these commands may hold a password.
const COMMANDS_WITH_SECRETS: [&str; 5] = ["AUTH", "HELLO", "ACL", "CONFIG", "MIGRATE"];

/// What a reader needs to repeat a run.
#[derive(Debug)]
pub(super) struct Environment {
    pub(super) command_line: String,
    pub(super) machine: String,
}

impl Environment {
    pub(super) fn of_this_process() -> Self {
        let arguments = process_list::arguments().into_iter().skip(1);
        Self { command_line: command_line(arguments), machine: describe_machine() }
    }
}

fn command_line(arguments: impl Iterator<Item = OsString>) -> String {
    let arguments = process_list::redact(&arguments.collect::<Vec<_>>(), |_| false);
    let mut words = vec!["loadgen".to_owned()];
    words.extend(arguments.iter().map(|it| quoted(&redact_command(&it.to_string_lossy()))));
    words.join(" ")
}

/// Cuts `text` off after the name of a command that takes passwords.
fn redact_command(text: &str) -> String {
    let mut end = 0;
    for word in text.split_inclusive(char::is_whitespace) {
        end += word.len();
        let mut parts = word.rsplit(|letter: char| !letter.is_ascii_alphabetic());
        let name = parts.find(|part| !part.is_empty()).unwrap_or_default().to_ascii_uppercase();
        if end < text.len() && COMMANDS_WITH_SECRETS.contains(&name.as_str()) {
            return format!("{}{REDACTED}", &text[..end]);
        }
    }
    text.to_owned()
}

/// The processor, memory and kernel, as far as they can be read. Reports get shared, so the host
/// name is left out.
fn describe_machine() -> String {
    let field = |path: &str, name: &str| {
        let text = read_proc(path).ok()?;
        let value = text.lines().find_map(|line| line.strip_prefix(name))?;
        Some(value.trim_start_matches([' ', '\t', ':']).to_owned())
    };
    let kibibytes = field("meminfo", "MemTotal")
        .and_then(|total| total.trim_end_matches(" kB").parse::<f64>().ok());
    let parts = [
        field("cpuinfo", "model name"),
        Some(std::env::consts::ARCH.to_owned()),
        std::thread::available_parallelism().ok().map(|count| format!("{count} CPU")),
        kibibytes.map(|total| format!("{:.1} GiB", total / f64::from(1 << 20))),
        field("sys/kernel/osrelease", "").map(|release| format!("Linux {release}")),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_removed_in_every_spelling() {
        for (given, shown) in [
            ("-a|pw|-c|1", "-a REDACTED -c 1"),
            ("-apw|-a=pw", "-aREDACTED -aREDACTED"),
            ("--password|pw|--password=pw", "--password REDACTED '--password=REDACTED'"),
            ("--target=a=redis://me:p@://w@h:1", "'--target=a=redis://REDACTED@h:1'"),
            ("--command=auth me pw|GET k", "'--command=auth REDACTED' 'GET k'"),
        ] {
            let line = command_line(given.split('|').map(OsString::from));
            assert_eq!(line, format!("loadgen {shown}"));
        }
    }
}
