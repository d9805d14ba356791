//! Commands typed into the terminal of `piccolo dev`, or piped into it.

use std::io::{BufRead, BufReader, IsTerminal, Read};
use std::sync::mpsc::SyncSender;
use std::time::Duration;

use piccolo_cli::CliError;
use piccolo_cli::deadline::pause;
use piccolo_cli::terminal::is_foreground;

use super::events::Event;
use super::load::RATE_MAX;
use super::plan::REST_GATEWAY_PROGRAM;

/// Maximum length of an input line; longer lines are split.
const LINE_BYTES_MAX: u64 = 4096;

/// How often a terminal is checked for a line.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A line typed into `piccolo dev`, such as `kill 2`, after parsing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Command {
    /// Crash the process with SIGKILL.
    Kill(TargetProcess),
    /// Stop the process gracefully with SIGTERM.
    Stop(TargetProcess),
    /// Start the process, after stopping it if it runs.
    Restart(TargetProcess),
    /// Start one more node, which joins the cluster.
    Add,
    /// Decommission the node of that index.
    Leave(usize),
    /// Remove a dead member permanently.
    Remove(usize),
    /// Suspend a node with SIGSTOP, for some time or until `Heal`.
    Pause(usize, Option<Duration>),
    /// Cut a node off from another one, or from all others.
    Cut(usize, Option<usize>),
    /// End the cuts and the pause of a node, or of all nodes.
    Heal(Option<usize>),
    /// Set the requests per second of the load, where 0 stops it; without a rate, start or stop it.
    Load(Option<u32>),
    Help,
    /// Stop all processes and exit, as Ctrl-C does.
    Quit,
}

/// The process that a typed command applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TargetProcess {
    /// A node, by its index from 0.
    Node(usize),
    /// The REST gateway.
    Cerializer,
}

impl Command {
    /// Parses a typed line; `None` if it is blank. The error is a line for the user.
    pub(super) fn parse(line: &str) -> Result<Option<Self>, String> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let Some((&verb, arguments)) = words.split_first() else { return Ok(None) };
        let target = || {
            let target = if let [word] = arguments { TargetProcess::parse(word) } else { None };
            target.ok_or_else(|| format!("`{verb}` takes a node's number or `rest`: `{verb} 2`"))
        };
        let usage = || match verb {
            "pause" => "`pause` takes a node's number, and optionally seconds: `pause 2 5`".into(),
            "cut" => "`cut` takes a node's number, or two different ones: `cut 1 2`".into(),
            "load" => {
                format!("`load` takes `off`, or up to {RATE_MAX} requests a second: `load 500`")
            }
            "add" | "quit" | "exit" => format!("`{verb}` takes no argument: type only `{verb}`"),
            _ => format!("`{verb}` takes one node's number: `{verb} 2`"),
        };
        let node = |word: &str| parse_node_index(word).ok_or_else(usage);
        Ok(Some(match (verb, arguments) {
            ("kill", _) => Self::Kill(target()?),
            ("stop", _) => Self::Stop(target()?),
            ("restart" | "start", _) => Self::Restart(target()?),
            ("add", []) => Self::Add,
            ("help" | "?", _) => Self::Help,
            ("quit" | "exit", []) => Self::Quit,
            ("leave", [word]) => Self::Leave(node(word)?),
            ("remove", [word]) => Self::Remove(node(word)?),
            ("pause", [word]) => Self::Pause(node(word)?, None),
            ("pause", [word, seconds]) => {
                Self::Pause(node(word)?, Some(parse_seconds(seconds).ok_or_else(usage)?))
            }
            ("cut", [word]) => Self::Cut(node(word)?, None),
            ("cut", [one, other]) if node(one) != node(other) => {
                Self::Cut(node(one)?, Some(node(other)?))
            }
            ("heal" | "resume", []) => Self::Heal(None),
            ("heal" | "resume", [word]) => Self::Heal(Some(node(word)?)),
            ("load", []) => Self::Load(None),
            ("load", [rate]) => Self::Load(Some(parse_rate(rate).ok_or_else(usage)?)),
            (
                "add" | "quit" | "exit" | "leave" | "remove" | "pause" | "cut" | "heal" | "resume"
                | "load",
                _,
            ) => return Err(usage()),
            _ => {
                let line = line.trim();
                return Err(format!(
                    "unknown command {line:?}: type `help`; shell commands go into another terminal"
                ));
            }
        }))
    }
}

impl TargetProcess {
    /// Parses `rest`, `cerializer`, `N` or `node-N`, where N counts from 1.
    fn parse(word: &str) -> Option<Self> {
        if word == "rest" || word == REST_GATEWAY_PROGRAM {
            return Some(Self::Cerializer);
        }
        parse_node_index(word).map(Self::Node)
    }
}

fn parse_node_index(word: &str) -> Option<usize> {
    word.strip_prefix("node-").unwrap_or(word).parse::<usize>().ok()?.checked_sub(1)
}

/// Parses a positive time such as `5`, `0.5` or `5s`.
fn parse_seconds(word: &str) -> Option<Duration> {
    let seconds = word.strip_suffix('s').unwrap_or(word).parse().ok()?;
    Duration::try_from_secs_f64(seconds).ok().filter(|duration| !duration.is_zero())
}

/// Parses `off`, `500` or `2k`.
fn parse_rate(word: &str) -> Option<u32> {
    let rate = match word.strip_suffix('k') {
        _ if word == "off" || word == "stop" => 0,
        Some(thousands) => thousands.parse::<u32>().ok()?.checked_mul(1000)?,
        None => word.parse().ok()?,
    };
    (rate <= RATE_MAX).then_some(rate)
}

/// Makes each line of standard input an event, until the input ends or fails.
pub(super) fn spawn_stdin_reader(events: SyncSender<Event>) -> Result<(), CliError> {
    let forward = move || {
        let stdin = std::io::stdin();
        let input: Box<dyn Read> =
            if stdin.is_terminal() { Box::new(ForegroundTerminalReader) } else { Box::new(stdin) };
        drop(lines(input, LINE_BYTES_MAX).try_for_each(|line| events.send(Event::Line(line))));
    };
    let thread = std::thread::Builder::new().name("input".into()).spawn(forward);
    thread.map(drop).map_err(|error| CliError::System { what: "read commands", error })
}

/// The lines of `input`, split at `bytes_max`, until it ends or fails.
pub(super) fn lines(input: impl Read, bytes_max: u64) -> impl Iterator<Item = String> {
    let mut input = BufReader::new(input);
    std::iter::from_fn(move || {
        let mut line = Vec::new();
        let bytes = input.by_ref().take(bytes_max).read_until(b'\n', &mut line).ok()?;
        (bytes > 0).then(|| String::from_utf8_lossy(&line).into_owned())
    })
}

/// Standard input as a terminal. A background job that reads it is stopped by SIGTTIN, and so is
/// one that was blocked in a read at Ctrl-Z and `bg`. So this reads only in the foreground, and
/// only when a line is waiting.
struct ForegroundTerminalReader;

impl Read for ForegroundTerminalReader {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let stdin = std::io::stdin();
        loop {
            if rustix::io::ioctl_fionread(&stdin)? > 0 && is_foreground() {
                // Ctrl-D gives 0 bytes, and the terminal stays usable.
                let read = rustix::io::read(&stdin, &mut *buffer)?;
                if read > 0 {
                    return Ok(read);
                }
            }
            pause(POLL_INTERVAL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_named_by_number_or_name() {
        for (line, command) in [
            ("kill 2\n", Command::Kill(TargetProcess::Node(1))),
            ("  stop node-1\r\n", Command::Stop(TargetProcess::Node(0))),
            ("restart rest", Command::Restart(TargetProcess::Cerializer)),
            ("add", Command::Add),
            ("leave node-3", Command::Leave(2)),
            ("pause 2 0.5", Command::Pause(1, Some(Duration::from_millis(500)))),
            ("cut 2", Command::Cut(1, None)),
            ("cut node-1 3", Command::Cut(0, Some(2))),
            ("resume 2", Command::Heal(Some(1))),
            ("load 2k", Command::Load(Some(2000))),
            ("load off", Command::Load(Some(0))),
        ] {
            assert_eq!(Command::parse(line), Ok(Some(command)));
        }
        assert_eq!(Command::parse(" \n"), Ok(None));
    }

    #[test]
    fn a_wrong_line_is_no_command() {
        for line in ["kill", "kill 0", "kill -9 2", "kill 1 2", "stop all", "add 2", "GET k"] {
            assert!(Command::parse(line).is_err(), "{line}");
        }
    }

    #[test]
    fn wrong_arguments_get_an_example_that_is_right() {
        let cuts = ["cut", "cut rest", "cut 2 node-2", "cut 1 x", "cut 1 2 3", "heal 0", "leave"];
        let pauses = ["pause 2 0", "pause 2 -1", "pause 2 inf", "pause 2 nan"];
        for line in [&cuts[..], &pauses, &["load -1", "load 101k", "load 9999999k"]].concat() {
            let error = Command::parse(line).unwrap_err();
            let example = error.rsplit('`').nth(1).unwrap();
            assert_eq!(example.split(' ').next(), line.split(' ').next(), "{error}");
            assert!(Command::parse(example).is_ok(), "{error}");
        }
    }
}
