//! Runs a scenario file, and prints its transcript.
#![forbid(unsafe_code)]
#![expect(clippy::print_stderr, reason = "a program of the command line")]

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use piccolo_sim::scenario::{self, Error, Transcript};

/// Runs a scenario (docs/tour/scenarios.md). Exits with 1 if it fails, and 2 if the file is wrong.
#[derive(Parser)]
struct Options {
    /// The scenario.
    file: PathBuf,
    /// Draw a sequence diagram.
    #[arg(long)]
    diagram: bool,
    /// Also write a trace for docs/player/index.html to this file.
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
}

fn main() -> ExitCode {
    let Options { file, diagram, trace } = Options::parse();
    let bytes = match std::fs::read(&file) {
        Ok(bytes) => bytes,
        Err(error) => {
            eprintln!("{}: {error}", file.display());
            return ExitCode::from(2);
        }
    };
    let mut transcript =
        if trace.is_some() { Transcript::with_trace() } else { Transcript::default() };
    let result = scenario::run(&bytes, &mut transcript);
    let text = if diagram { transcript.diagram() } else { transcript.text() };
    // A pager may have quit.
    drop(std::io::stdout().write_all(text.as_bytes()));
    if let Some((path, json)) = trace.zip(transcript.trace(&bytes, &result))
        && let Err(error) = std::fs::write(&path, json)
    {
        eprintln!("{}: {error}", path.display());
        return ExitCode::from(2);
    }
    let (line, cause, status) = match result {
        Ok(()) => return ExitCode::SUCCESS,
        Err((line, Error::Failed(cause))) => (line, format!("FAILED: {cause}"), 1),
        Err((line, Error::Invalid(cause))) => (line, cause, 2),
    };
    eprintln!("{}:{line}: {cause}", file.display());
    ExitCode::from(status)
}
