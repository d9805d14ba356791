//! Command-line compatibility with `redis-benchmark`.

use std::ffi::{OsStr, OsString};

use clap::Args;
use piccolo_program::exit::one_line;

use crate::target::{ProtocolKind, Target};

/// A target by `-h` and `-p`.
#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub(crate) struct HostAndPort {
    /// Host of a Redis-compatible server, instead of a target; with only -p, it is 127.0.0.1
    #[arg(short, long, default_value = "127.0.0.1", hide_default_value = true)]
    #[arg(conflicts_with = "target")]
    host: String,
    /// Port of a Redis-compatible server, instead of a target; with only -h, it is 7379
    #[arg(short, long, default_value_t = 7379, hide_default_value = true)]
    #[arg(conflicts_with = "target")]
    port: u16,
    /// Print all flags; -h alone prints the common ones
    #[arg(long, action = clap::ArgAction::HelpLong)]
    help: Option<bool>,
    #[arg(long, hide = true, action = clap::ArgAction::HelpShort)]
    short_help: Option<bool>,
}

impl HostAndPort {
    pub(crate) fn target(&self) -> Target {
        let Self { host, port, .. } = self;
        let is_bare_ipv6 = host.contains(':') && !host.starts_with('[');
        let host = if is_bare_ipv6 { &format!("[{host}]") } else { host };
        let authority = format!("{host}:{port}");
        Target { protocol: ProtocolKind::Resp, authority, ..Target::default() }
    }
}

/// Rewrites `-h` without a host to a flag for help, and inserts the command `run` if a flag or a
/// target comes first.
pub(crate) fn normalize_args(mut args: Vec<OsString>) -> Vec<OsString> {
    let is_flag = |arg: &OsString| arg.as_encoded_bytes().starts_with(b"-");
    let commands = ["run", "replay", "load", "verify", "sweep"];
    let has_host = args.get(1).is_some_and(|first| commands.iter().any(|name| first == name));
    for at in 1..args.len() {
        if args[at] == "-h" && args.get(at + 1).is_none_or(is_flag) {
            args[at] = if has_host { "--short-help" } else { "--help" }.into();
        }
    }
    let is_own = |arg: &OsString| ["--help", "--version", "-V"].iter().any(|own| arg == own);
    let is_target = |arg: &OsString| arg.as_encoded_bytes().contains(&b':');
    if args.get(1).is_some_and(|first| is_target(first) || (is_flag(first) && !is_own(first))) {
        args.insert(1, "run".into());
    }
    args
}

/// The message for an invalid command line. Drops clap's tip to pass an unknown flag as a value: a
/// flag that only `redis-benchmark` has is not a target.
pub(crate) fn usage_error_message(error: &clap::Error, command: &OsStr) -> String {
    let (message, command) = (one_line(error), command.display());
    match message.split_once("; to pass ") {
        Some((unexpected, _)) => format!("{unexpected}: see `loadgen {command} --help`"),
        None if command.to_string() == "replay" && message.contains("TARGETS") => {
            format!("{message}; the order is `loadgen replay FILE HOST:PORT`")
        }
        None => message,
    }
}

/// Parses `-t`. The error mentions `--ratio`, since `redis-benchmark` selects operations by `-t`.
pub(crate) fn parse_thread_count(text: &str) -> Result<u32, &'static str> {
    let count = text.parse().ok().filter(|count| (1..=1024).contains(count));
    count.ok_or("give 1 to 1024 threads; to select operations, use e.g. --ratio get=1,set=1")
}
