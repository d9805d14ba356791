//! `loadgen`: measures key:value servers, and counts what they lose.
//!
//! Each of the `--threads` runs a Mio event loop. Every connection is a small state machine
//! (`link`) in its thread's `pool`; a `protocol` encodes requests and decodes replies. Schedules,
//! distributions and the checks of `verify` do no I/O.

#![forbid(unsafe_code)]

mod bench;
mod cli;
mod clock;
mod compare;
mod cpu;
mod error;
mod events;
mod html;
mod keys;
mod link;
mod mix;
mod pool;
mod protocol;
mod query;
mod redis_benchmark;
mod schedule;
mod series;
mod slot_map;
mod spread;
mod sweep;
mod target;
mod thresholds;
mod tls;
mod units;
mod values;
mod verify;
mod workload;

use std::io::{Write, stdout};
use std::process::ExitCode;

use clap::CommandFactory as _;
use clap::error::ErrorKind;
use piccolo_program::exit::{USAGE, fail, print_stderr};
use piccolo_program::process_list;
use serde::Serialize;

use bench::plan::Plan;
use bench::report::Report;
use cli::{Cli, Command, OutputFormat};
use error::LoadgenError;
use html::{ReportFile, Subject};

/// Runs the command line and returns the exit code: 0 success, 1 the target or this machine failed,
/// 2 a usage error, 3 requests failed or the rate was missed, 4 `verify` found a violation,
/// 5 a threshold was missed.
pub fn run() -> ExitCode {
    let words = process_list::arguments();
    process_list::show(&process_list::redact(&words, |_| false));
    let words = redis_benchmark::normalize_args(words);
    let command = words.get(1).cloned().unwrap_or_default();
    let cli = match Cli::parse_words(words) {
        Ok(cli) => cli,
        Err(help) if !help.use_stderr() => {
            return exit_code_of(write!(stdout(), "{help}").map_err(LoadgenError::Output));
        }
        Err(no_command)
            if no_command.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand =>
        {
            print_stderr(&no_command.to_string());
            return ExitCode::from(USAGE);
        }
        Err(error) => {
            let message = redis_benchmark::usage_error_message(&error, &command);
            return exit_code_of(Err(LoadgenError::Usage(message)));
        }
    };
    let mut out = stdout();
    exit_code_of(match cli.command {
        Command::Run { flags, thresholds } => flags.plan().and_then(|plan| {
            bench_once(&Plan { thresholds, ..plan }, flags.format, &flags.report, &mut out)
        }),
        Command::Replay(flags) => {
            flags.plan().and_then(|plan| bench_once(&plan, flags.format, &flags.report, &mut out))
        }
        Command::Load(flags) => flags
            .plan()
            .and_then(|plan| bench_once(&plan, flags.format, &ReportFile::default(), &mut out)),
        Command::Verify(mut flags) => {
            if flags.targets.is_empty() {
                flags.targets.push(flags.parts.target());
            }
            verify::run(&flags, &mut out)
        }
        Command::Compare(flags) => compare::run(&flags, &mut out),
        Command::Sweep(flags) => sweep::run(&flags, &mut out),
        Command::Manual(manual) => return manual.run(Cli::command()),
    })
}

/// Prints the error, if any, and returns its exit code. A closed output pipe counts as success.
fn exit_code_of(outcome: Result<(), LoadgenError>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        // `loadgen run ... | head -1` is no error.
        Err(LoadgenError::Output(error)) if error.kind() == std::io::ErrorKind::BrokenPipe => {
            ExitCode::SUCCESS
        }
        Err(error) => fail("loadgen", &error.to_string(), error.exit_code()),
    }
}

/// Runs one benchmark and prints its report. Fails if the run failed, even with a printed report.
fn bench_once(
    plan: &Plan,
    format: OutputFormat,
    file: &ReportFile,
    out: &mut dyn Write,
) -> Result<(), LoadgenError> {
    file.check_writable_page()?;
    let report = bench::run(plan)?;
    let printed = match (format, &report.replay) {
        (OutputFormat::Json, Some(_)) => format.print(&report.to_replay_json(), |_, _| Ok(()), out),
        _ => format.print(&report, Report::print, out),
    };
    // A closed pipe must not hide a run that failed.
    file.write(Subject::Run(&report), report.check_run_succeeded(plan)).and(printed)
}

impl OutputFormat {
    /// Prints `value` as JSON, or with `print_text`.
    fn print<T: Serialize>(
        self,
        value: &T,
        print_text: fn(&T, &mut dyn Write) -> std::io::Result<()>,
        out: &mut dyn Write,
    ) -> Result<(), LoadgenError> {
        if self == Self::Text {
            return Ok(print_text(value, out)?);
        }
        serde_json::to_writer_pretty(&mut *out, value).map_err(std::io::Error::from)?;
        Ok(writeln!(out)?)
    }
}
