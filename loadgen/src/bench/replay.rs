//! `loadgen replay`: sends the commands that `redis-cli monitor` has recorded.
//!
//! Each recorded client gets a connection, which keeps its order. A command is sent when it is due,
//! even if earlier ones have no reply yet, so a slow target shows as latency.

mod accounts;
mod client;
mod codec;
mod command;
mod file;
mod line;
mod player;
mod schedule;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::{Mutex, PoisonError};

use serde::Serialize;

use super::plan::Plan;
use super::report::Report;
use super::{Run, threads};
use crate::error::LoadgenError;
pub(crate) use command::Skip;
use file::{Batch, Recording};
use player::Player;
use schedule::Schedule;

/// What to replay.
#[derive(Clone, Debug)]
pub(crate) struct Replay {
    pub(crate) file: PathBuf,
    pub(crate) speed: Speed,
}

/// A multiple of the recorded pace; `None` for no pauses at all.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Speed(pub(crate) Option<f64>);

impl FromStr for Speed {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let factor = text.strip_suffix('x').unwrap_or(text).parse().ok();
        let factor = factor.filter(|factor| (0.001..=1e6).contains(factor));
        let is_valid = factor.is_some() || text == "max";
        is_valid.then_some(Self(factor)).ok_or("give a factor such as 0.5 or 10, or max")
    }
}

impl fmt::Display for Speed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(factor) => write!(f, "{factor}x"),
            None => f.write_str("max"),
        }
    }
}

/// What a replay adds to the report.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct ReplaySummary {
    pub(crate) file: String,
    pub(crate) speed: String,
    /// The commands of the file that were sent.
    pub(crate) sent: u64,
    /// Recorded clients. One counts again if its connection was given to another meanwhile.
    pub(crate) clients: usize,
    pub(crate) skipped: BTreeMap<Skip, u64>,
    /// Blocking commands that still waited when their client went on, or at the end.
    pub(crate) interrupted: u64,
    /// The hashes of the first scripts that the target lacked, each with its failed calls.
    pub(crate) unknown_scripts: BTreeMap<String, u64>,
    /// Why the replay has ended before the file.
    pub(crate) stop_reason: Option<String>,
    /// The names of the commands, in the order of the tally.
    #[serde(skip)]
    operations: Vec<String>,
}

impl Run<'_> {
    pub(super) fn replay(self, replay: &Replay) -> Result<Report, LoadgenError> {
        let Self { plan, slots, writer } = self;
        let mut recording = Recording::open(&replay.file).map_err(LoadgenError::Usage)?;
        let first =
            first_commands(&mut recording).map_err(|why| {
                LoadgenError::Usage(why.unwrap_or_else(|| {
                    format!("{} has no command to replay", replay.file.display())
                }))
            })?;
        let (file, speed) = (replay.file.display().to_string(), replay.speed);
        let summary = ReplaySummary { file, speed: speed.to_string(), ..ReplaySummary::default() };
        let state = Mutex::new((Some((recording, first)), summary));
        let measured = threads::measure(plan, writer, 1, &|_, coordinator| {
            let (input, summary) = &mut *state.lock().unwrap_or_else(PoisonError::into_inner);
            let (recording, first) = input.take().expect("a replay has one thread");
            let schedule = |waker| Schedule::new(recording, first, speed, waker);
            coordinator.run(Player::connect(plan, slots.clone(), speed, schedule, summary)?)
        });
        let measured = measured.map_err(LoadgenError::Runtime)?;
        let (_, summary) = state.into_inner().unwrap_or_else(PoisonError::into_inner);
        let mut plan = Plan { client_count: summary.clients, ..plan.clone() };
        plan.workload.operations = summary.operations.iter().map(|it| (it.clone(), 1)).collect();
        Ok(Report { replay: Some(summary), ..Report::new(&plan, &measured) })
    }
}

/// The first batch that has a command, with all lines that were skipped so far. Fails before
/// anything is sent if the file has none, with the reason unless the file has just ended.
fn first_commands(recording: &mut Recording) -> Result<Batch, Option<String>> {
    let mut skipped = Vec::new();
    loop {
        let mut batch = recording.next_batch();
        skipped.append(&mut batch.skipped);
        match batch.end {
            _ if !batch.commands.is_empty() => return Ok(Batch { skipped, ..batch }),
            Some(end) => return Err(end.err()),
            None => {}
        }
    }
}
