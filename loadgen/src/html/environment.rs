//! The command line, without its secrets, and the machine.

use piccolo_os::read_proc;
use piccolo_text::shell::quoted;

const REDACTED: &str = "REDACTED";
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
        let arguments = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
        Self { command_line: command_line(arguments), machine: describe_machine() }
    }
}

fn command_line(arguments: impl Iterator<Item = String>) -> String {
    let (mut words, mut is_password) = (vec!["loadgen".to_owned()], false);
    for argument in arguments {
        words.push(if is_password { REDACTED.to_owned() } else { quoted(&redact(&argument)) });
        is_password = ["-a", "--password"].contains(&argument.as_str());
    }
    words.join(" ")
}

/// Removes a password that is attached to its flag, or is part of a URL or of a command.
fn redact(argument: &str) -> String {
    for flag in ["-a", "--password="] {
        if argument.strip_prefix(flag).is_some_and(|password| !password.is_empty()) {
            return format!("{flag}{REDACTED}");
        }
    }
    if let Some((scheme, rest)) = argument.split_once("://")
        && let Some((_, location)) = rest.rsplit_once('@')
    {
        return format!("{scheme}://{REDACTED}@{location}");
    }
    redact_command(argument)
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
            let line = command_line(given.split('|').map(str::to_owned));
            assert_eq!(line, format!("loadgen {shown}"));
        }
    }
}
