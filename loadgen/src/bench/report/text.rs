//! The report of a run, as text for a terminal.

use std::io::{self, Write};

use piccolo_program::text::escaped;
use piccolo_text::plural::count_phrase;

use super::{LatencyPercentiles, OperationLatencies, Report};
use crate::bench::replay::ReplaySummary;
use crate::events::Event;
use crate::units::micros;

const LATENCY_HEADINGS: [&str; 7] = ["mean", "p50", "p90", "p99", "p99.9", "p99.99", "max"];

impl Report {
    pub(crate) fn print(&self, out: &mut dyn Write) -> io::Result<()> {
        if let Some(replay) = &self.replay {
            writeln!(out, "target       {}", escaped(&self.target))?;
            replay
                .lines()
                .try_for_each(|(name, text)| writeln!(out, "{name:12} {}", escaped(&text)))?;
            if self.generator.lag_max_us > 0 {
                writeln!(out, "load         open loop: {}", self.describe_lag())?;
            }
        } else {
            self.print_load(out)?;
        }
        writeln!(
            out,
            "throughput   {:.0} operations/s ({} in {:.2} s)",
            self.operations_per_second, self.operations, self.seconds
        )?;
        self.print_errors(out)?;
        print_row(out, "latency", 12, &LATENCY_HEADINGS)?;
        for one in self.by_operation.iter().filter(|one| one.latency_us.max > 0) {
            print_latency_row(out, &one.operation, &one.latency_us)?;
            if let Some(service) = one.service_us.as_ref().filter(|_| self.replay.is_none()) {
                print_latency_row(out, "  service", service)?;
            }
        }
        let server = self.server_cpu_us_per_operation;
        let server = server.map_or(String::new(), |cpu| format!("server {}, ", micros(cpu)));
        let (own, busiest) =
            (self.own_cpu_us_per_operation, self.generator.busiest_thread_cpu_percent);
        let own = micros(own);
        writeln!(out, "cpu per op   {server}loadgen {own} (its busiest thread {busiest:.0} %)")?;
        print_events(out, &self.events)?;
        for threshold in &self.thresholds {
            let verdict = if threshold.passed { "passed" } else { "MISSED" };
            writeln!(out, "{verdict:12} --{}: {}", threshold.flag, threshold.detail)?;
        }
        if let Some(shortfall) = self.shortfall.as_ref().filter(|_| !self.has_unaccepted_errors) {
            writeln!(out, "rate missed  {}", escaped(shortfall))?;
        }
        self.lag_warning.iter().try_for_each(|warning| writeln!(out, "INVALID      {warning}"))
    }

    fn print_load(&self, out: &mut dyn Write) -> io::Result<()> {
        let Self { target, ratio, connections, pipeline, threads, keys, dist, seed, .. } = self;
        let (target, ratio) = (escaped(target), escaped(ratio));
        writeln!(out, "target       {target}, {ratio}, {keys} keys {dist}, seed {seed}")?;
        let connections = count_phrase(*connections, "connection", "connections");
        let threads = count_phrase(*threads, "thread", "threads");
        let load =
            self.rate.map_or("closed loop: a slow answer delays the next request".into(), |rate| {
                format!("open loop: {rate}/s scheduled; {}", self.describe_lag())
            });
        writeln!(out, "load         {connections}, pipeline {pipeline}, {threads}, {load}")
    }

    /// How late loadgen itself has sent its requests.
    fn describe_lag(&self) -> String {
        let [p99, max] =
            [self.generator.lag_p99_us, self.generator.lag_max_us].map(|us| micros(us as f64));
        format!("lag p99 {p99}, max {max}")
    }

    /// Prints the error counts and the first error, after any misses, redirects and crowded sends.
    fn print_errors(&self, out: &mut dyn Write) -> io::Result<()> {
        let errors = &self.errors;
        if self.misses + self.moved > 0 {
            writeln!(out, "of these     {} misses, {} moved", self.misses, self.moved)?;
        }
        if self.generator.crowded > 0 {
            let text = "waited for a free connection, which counts as latency";
            writeln!(out, "crowded      {} sends {text}", self.generator.crowded)?;
        }
        if errors.total + errors.disconnects == 0 {
            return writeln!(out, "errors       0");
        }
        let undelivered = match errors.undelivered {
            0 => String::new(),
            count => format!(", {count} undelivered"),
        };
        writeln!(
            out,
            "errors       {}: {} refused, {} unknown, {} lost with a connection, \
             {} unanswered, {} unsent{undelivered}; {} disconnects",
            errors.total,
            errors.refused,
            errors.unknown,
            errors.lost,
            errors.unanswered,
            errors.unsent,
            errors.disconnects
        )?;
        let failed = self.by_operation.iter().filter(|one| one.errors > 0);
        for OperationLatencies { operation, errors, .. } in failed {
            writeln!(out, "failed       {errors} of {}", escaped(operation))?;
        }
        errors.first.as_ref().map_or(Ok(()), |it| writeln!(out, "first error  {}", escaped(it)))
    }
}

impl ReplaySummary {
    /// What was sent and what was not, as pairs of a label and a text.
    pub(crate) fn lines(&self) -> impl Iterator<Item = (&'static str, String)> {
        let Self { file, speed, sent, .. } = self;
        let clients = count_phrase(self.clients, "client", "clients");
        let mut lines = vec![(
            "replayed",
            format!("{sent} commands of {clients} from {file}, at speed {speed}"),
        )];
        let skipped =
            self.skipped.iter().map(|(why, count)| format!("{}: {count}", why.describe()));
        lines.extend(skipped.reduce(|all, next| all + "; " + &next).map(|all| ("skipped", all)));
        if let count @ 1.. = self.interrupted {
            let commands = count_phrase(count as usize, "blocking command", "blocking commands");
            lines.push(("interrupted", format!("{commands} waited longer than in the recording")));
        }
        for (hash, calls) in &self.unknown_scripts {
            let calls = count_phrase(*calls as usize, "EVALSHA", "EVALSHAs");
            lines
                .push(("no script", format!("{hash} ({calls}): SCRIPT LOAD it before the replay")));
        }
        lines.into_iter()
    }
}

fn print_events(out: &mut dyn Write, events: &[Event]) -> io::Result<()> {
    let Some(width) = events.iter().map(|event| escaped(&event.name()).chars().count()).max()
    else {
        return Ok(());
    };
    writeln!(out)?;
    print_row(out, Event::HEADINGS[0], width, &Event::HEADINGS[1..])?;
    for cells in events.iter().map(Event::cells) {
        print_row(out, &cells[0], width, &cells[1..])?;
    }
    writeln!(out)
}

fn print_latency_row(out: &mut dyn Write, name: &str, p: &LatencyPercentiles) -> io::Result<()> {
    let percentiles = [p.p50, p.p90, p.p99, p.p99_9, p.p99_99, p.max].map(|us| us as f64);
    let cells: Vec<_> = std::iter::once(p.mean).chain(percentiles).map(micros).collect();
    print_row(out, name, 12, &cells)
}

fn print_row(
    out: &mut dyn Write,
    name: &str,
    width: usize,
    cells: &[impl AsRef<str>],
) -> io::Result<()> {
    write!(out, "{:width$} ", escaped(name))?;
    cells.iter().try_for_each(|cell| write!(out, "{:>9}", cell.as_ref()))?;
    writeln!(out)
}
