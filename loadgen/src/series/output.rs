//! Writes each interval when it ends: to standard error, and to the files of `--series`.

use std::io::{IsTerminal as _, stderr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use clap::{Args, ValueEnum};
use piccolo_program::exit::print_stderr;
use piccolo_program::text::escaped;

use super::file::{Row, SeriesFile, SeriesPath};
use super::screen::Screen;
use super::{Interval, Point, TICK_NANOS};
use crate::cli::Nanos;
use crate::clock::SECOND;
use crate::error::LoadgenError;
use crate::events::{Tracker, WatchedCluster};
use crate::units::micros;

/// Where the time series go. Clones share the open files, so that all runs append to them.
#[derive(Clone, Debug, Args)]
pub(crate) struct SeriesOutput {
    /// Print a line per interval on standard error; auto shows a live screen on a terminal
    #[arg(long, value_enum, value_name = "WHEN", default_value_t = Live::Auto)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "always")]
    live: Live,
    /// Write each interval to a .json, .csv or .hlog (HdrHistogram) file; repeatable
    #[arg(long, value_name = "FILE")]
    series: Vec<SeriesPath>,
    /// Interval of --live and --series, a multiple of 100ms
    #[arg(long, default_value = "1s", value_name = "TIME", value_parser = parse_interval)]
    interval: u64,
    /// The name of the target in a comparison.
    #[arg(skip)]
    pub(crate) target_name: Option<String>,
    #[arg(skip)]
    open: Arc<Mutex<OpenFiles>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Live {
    Auto,
    Always,
    Never,
}

#[derive(Debug, Default)]
struct OpenFiles {
    files: Vec<SeriesFile>,
    run_count: u32,
    first_error: Option<String>,
}

impl SeriesOutput {
    /// For a command that shows its own progress.
    pub(crate) fn live_only_on_request(self) -> Self {
        Self { live: if self.live == Live::Auto { Live::Never } else { self.live }, ..self }
    }

    /// The writer of the next run. The first call creates the files. `nanos` is the run's length,
    /// if it is known.
    pub(crate) fn begin_run(
        &self,
        target: String,
        nanos: Option<u64>,
    ) -> Result<SeriesWriter, LoadgenError> {
        let mut open = self.lock();
        if open.run_count == 0 {
            let has_names = self.target_name.is_some();
            let files = self.series.iter().map(|it| SeriesFile::create(it, has_names));
            open.files = files.collect::<Result<_, _>>().map_err(LoadgenError::Runtime)?;
        }
        open.run_count += 1;
        let is_watched = self.live == Live::Auto && stderr().is_terminal();
        let has_screen = is_watched && std::env::var_os("TERM").is_some_and(|term| term != "dumb");
        Ok(SeriesWriter {
            screen: has_screen.then(|| Screen::new(&target, nanos)),
            cluster: None,
            shown_event_count: 0,
            output: self.clone(),
            is_live: self.live == Live::Always || is_watched && !has_screen,
            run: open.run_count,
            target,
            start_unix_nanos: 0,
            current: None,
        })
    }

    /// Fails if a file is incomplete. That does not end a run, whose report is still of use.
    pub(crate) fn check_written(&self) -> Result<(), LoadgenError> {
        self.lock().first_error.take().map(LoadgenError::Runtime).map_or(Ok(()), Err)
    }

    fn lock(&self) -> MutexGuard<'_, OpenFiles> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Sums the ticks of one run into intervals, and writes them.
#[derive(Debug)]
pub(crate) struct SeriesWriter {
    output: SeriesOutput,
    /// Whether each interval gets a line.
    is_live: bool,
    shown_event_count: usize,
    screen: Option<Screen>,
    /// The cluster whose events the series gets.
    pub(crate) cluster: Option<WatchedCluster>,
    run: u32,
    target: String,
    pub(super) start_unix_nanos: u64,
    current: Option<Interval>,
}

impl SeriesWriter {
    pub(super) fn push(&mut self, tick: &Interval, tracker: &Tracker) {
        if let Some(screen) = &mut self.screen {
            screen.push(tick, tracker);
        }
        for event in tracker.events_from(self.shown_event_count).filter(|_| self.is_live) {
            self.shown_event_count += 1;
            print_stderr(&format!("{:6.1} s  {}\n", event.start_seconds, escaped(&event.name())));
        }
        let current =
            self.current.get_or_insert_with(|| Interval::starting_at(tick.start_nanos, 3));
        current.merge(tick);
        if current.nanos() >= self.output.interval {
            self.end_interval();
        }
    }

    pub(super) fn end_interval(&mut self) {
        let Some(interval) = self.current.take() else { return };
        let unix_seconds = (self.start_unix_nanos + interval.start_nanos) as f64 / SECOND as f64;
        let name = self.output.target_name.as_deref();
        let row = Row {
            run: self.run,
            target: &self.target,
            name,
            unix_seconds,
            point: interval.to_point(),
        };
        if self.is_live {
            if interval.start_nanos == 0 {
                print_stderr(&format!("run {}: {}\n", self.run, self.target.escape_debug()));
            }
            print_stderr(&live_line(&row.point));
        }
        let OpenFiles { files, first_error, .. } = &mut *self.output.lock();
        files.retain_mut(|file| {
            let Err(error) = file.append(&row, &interval.latency) else { return true };
            first_error.get_or_insert(error);
            false
        });
    }
}

fn live_line(point: &Point) -> String {
    let latency = point.latency_us.as_ref().map_or("no successful reply".to_owned(), |us| {
        let [p50, p99, max] = [us.p50, us.p99, us.max].map(|us| micros(us as f64));
        format!("p50 {p50:>7}  p99 {p99:>7}  max {max:>7}")
    });
    let (end, rate) = (point.start_seconds + point.seconds, point.operations_per_second);
    let hits = point.hit_percent.map(|it| format!("{it:5.1} % hits  ")).unwrap_or_default();
    format!("{end:6.1} s {rate:9.0} ops/s {:6} errors  {hits}{latency}\n", point.errors)
}

fn parse_interval(text: &str) -> Result<u64, String> {
    let Nanos(nanos) = text.parse()?;
    let is_valid = nanos > 0 && nanos.is_multiple_of(TICK_NANOS);
    if is_valid { Ok(nanos) } else { Err("give a multiple of 100ms".to_owned()) }
}
