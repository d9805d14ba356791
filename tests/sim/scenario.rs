//! Scenarios: short scripts that drive a simulated cluster, and print what its nodes send.
//!
//! `docs/tour/scenarios.md` describes the language.

mod clients;
mod language;
mod messages;
mod observer;
mod recording;
mod resp;
mod runner;
mod snapshot;
mod state;
mod transcript;

use std::panic::{AssertUnwindSafe, catch_unwind};

use language::Step;
use runner::Runner;
pub use transcript::Transcript;

/// Why a scenario does not pass.
#[derive(PartialEq, Eq, Debug)]
pub enum Error {
    /// The line is wrong.
    Invalid(String),
    /// The cluster has broken an expectation or an invariant.
    Failed(String),
}

/// Runs the contents of a scenario file.
///
/// # Errors
///
/// The number of the first line that is wrong or has failed, and the cause.
pub fn run(file: &[u8], transcript: &mut Transcript) -> Result<(), (usize, Error)> {
    let lines = language::parse(file).map_err(|(line, cause)| (line, Error::Invalid(cause)))?;
    let Some(Step::Start(cluster)) = lines.first().map(|line| &line.step) else {
        let cause = "a scenario begins with a line such as `start 3`".into();
        return Err((lines.first().map_or(1, |line| line.number), Error::Invalid(cause)));
    };
    let mut runner = Runner::new(cluster, transcript);
    let mut outcome = Ok(());
    for line in &lines {
        // The simulator reports a broken invariant by a panic.
        let result = catch_unwind(AssertUnwindSafe(|| runner.execute(line)))
            .unwrap_or_else(|_| Err(Error::Failed("an invariant is broken; see the panic".into())))
            .map_err(|error| (line.number, error));
        // After a failed `expect`, the rest of the transcript shows the consequences.
        let must_stop = result.is_err() && !matches!(line.step, Step::Expect(_));
        outcome = outcome.and(result);
        if must_stop {
            break;
        }
    }
    runner.flush_replies();
    outcome
}

/// The name of a host's node.
fn letter(host: usize) -> char {
    char::from(b'A' + host as u8)
}
