//! `loadgen`: measures key:value servers, and counts what they lose.
//!
//! One thread per `--threads` runs a Mio loop. Every connection is a small state machine
//! (`link`); protocols are encoders of requests and decoders of replies (`protocol`). What
//! judges is pure: schedules, distributions, and the registers of `verify`.

#![forbid(unsafe_code)]

mod bench;
mod cli;
mod clock;
mod compare;
mod cpu;
mod error;
mod events;
mod habits;
mod keys;
mod link;
mod mix;
mod progress;
mod protocol;
mod schedule;
mod slots;
mod target;
mod values;
mod verify;

use std::io::{Write, stdout};
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{CommandFactory as _, Parser as _};
use piccolo_program::exit::{USAGE, fail, say};
use serde::Serialize;

use bench::plan::Plan;
use cli::{Cli, Command, Format};
use error::LoadError;
use progress::Progress;

/// Reads the command line, does what it says, and tells how that went by the exit code: 0 well,
/// 1 the target or this machine fails, 2 a wrong command line, 3 the load was not carried, 4
/// `verify` found a fault.
pub fn run() -> ExitCode {
    let cli = match Cli::try_parse_from(habits::spelt_out(std::env::args_os().collect())) {
        Ok(cli) => cli,
        Err(asked) if !asked.use_stderr() => {
            return done(write!(stdout(), "{asked}").map_err(LoadError::Output));
        }
        Err(none) if none.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            say(&none.to_string());
            return ExitCode::from(USAGE);
        }
        Err(wrong) => return done(Err(LoadError::Usage(habits::refusal(&wrong)))),
    };
    let mut out = stdout();
    done(match cli.command {
        Command::Run(flags) => {
            bench_once(&flags.load.plan(&flags.aim.target(), flags.pid), flags.format, &mut out)
        }
        Command::Load(flags) => bench_once(&flags.plan(), flags.format, &mut out),
        Command::Verify(mut flags) => {
            if flags.targets.is_empty() {
                flags.targets.push(flags.parts.target());
            }
            verify::run(&flags, &mut out)
        }
        Command::Compare(flags) => compare::run(&flags, &mut out),
        Command::Manual(manual) => return manual.run(Cli::command()),
    })
}

fn done(outcome: Result<(), LoadError>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        // `loadgen run ... | head -1` is no error.
        Err(LoadError::Output(error)) if error.kind() == std::io::ErrorKind::BrokenPipe => {
            ExitCode::SUCCESS
        }
        Err(error) => fail("loadgen", &error.to_string(), error.exit_code()),
    }
}

fn bench_once(plan: &Plan, format: Format, out: &mut dyn Write) -> Result<(), LoadError> {
    let mut progress = Progress::new();
    let report = bench::run(plan, &mut |count| progress.show(count, "answers"));
    progress.clear();
    let report = report?;
    let printed = match format {
        Format::Text => report.print(out).map_err(LoadError::Output),
        Format::Json => print_json(&report, out),
    };
    // A closed pipe must not hide a run that failed.
    report.outcome(plan).and(printed)
}

fn print_json(value: &impl Serialize, out: &mut dyn Write) -> Result<(), LoadError> {
    serde_json::to_writer_pretty(&mut *out, value).map_err(std::io::Error::from)?;
    writeln!(out)?;
    Ok(())
}
