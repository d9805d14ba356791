//! The live screen of a run, which `indicatif` redraws below the shell's prompt.

use std::collections::VecDeque;
use std::fmt::Write as _;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use piccolo_program::text::escaped;

use super::{Interval, Point, TICK_NANOS};
use crate::clock::SECOND;
use crate::events::Tracker;
use crate::units::{count, micros, quantity};

/// Each figure and each bar of a chart covers so many ticks.
const TICKS_PER_FRAME: u64 = 5;
/// With these limits the screen fits 80 columns and 24 lines.
const CHART_BARS: usize = 40;
const MEMBERS_MAX: usize = 8;
const EVENTS_MAX: usize = 5;

#[derive(Debug)]
pub(super) struct Screen {
    bar: ProgressBar,
    current: Option<Interval>,
    /// The latest frames, oldest first.
    points: VecDeque<Point>,
    error_count: u64,
}

impl Screen {
    /// A run of a known length gets a progress bar.
    pub(super) fn new(title: &str, nanos: Option<u64>) -> Self {
        Self::on(ProgressDrawTarget::stderr(), title, nanos)
    }

    fn on(terminal: ProgressDrawTarget, title: &str, nanos: Option<u64>) -> Self {
        let progress = if nanos.is_some() { "{bar:40} {percent} %" } else { "" };
        let template = format!("{{prefix}}\n{{elapsed_precise}}   {progress}\n\n{{msg}}");
        let style = ProgressStyle::with_template(&template).expect("the template is valid");
        let bar = ProgressBar::with_draw_target(nanos, terminal).with_style(style);
        bar.set_prefix(escaped(title));
        bar.set_message("waiting for the first measured replies");
        Self { bar, current: None, points: VecDeque::new(), error_count: 0 }
    }

    pub(super) fn push(&mut self, tick: &Interval, tracker: &Tracker) {
        self.current.get_or_insert_with(|| Interval::starting_at(tick.start_nanos, 3)).merge(tick);
        let is_full = |frame: &mut Interval| frame.nanos() >= TICKS_PER_FRAME * TICK_NANOS;
        let Some(frame) = self.current.take_if(is_full) else { return };
        self.error_count += frame.errors;
        if self.points.len() == CHART_BARS {
            self.points.pop_front();
        }
        self.points.push_back(frame.to_point());
        self.bar.set_position(frame.end_nanos);
        self.bar.set_message(self.figures(&frame.to_point()) + &cluster(tracker));
    }

    fn figures(&self, now: &Point) -> String {
        let row = |name: &str, value: String, of: fn(&Point) -> f64| {
            format!("{name:10} {value:>9}  {}\n", chart(self.points.iter().map(of)))
        };
        let latency = |name, of: fn(&Point) -> f64| {
            row(name, now.latency_us.as_ref().map_or("no reply".into(), |_| micros(of(now))), of)
        };
        let mut text = [
            row("ops/s", quantity(now.operations_per_second), |at| at.operations_per_second),
            latency("p50", |at| at.latency_us.as_ref().map_or(0, |us| us.p50) as f64),
            latency("p99", |at| at.latency_us.as_ref().map_or(0, |us| us.p99) as f64),
            latency("longest", |at| at.latency_us.as_ref().map_or(0, |us| us.max) as f64),
            row("all errors", count(self.error_count), |at| at.errors as f64),
        ]
        .concat();
        if let Some(percent) = now.hit_percent {
            text += &row("hits", format!("{percent:.1} %"), |at| at.hit_percent.unwrap_or(0.0));
        }
        let seconds = CHART_BARS as u64 * TICKS_PER_FRAME * TICK_NANOS / SECOND;
        format!("{text}{:22}up to {seconds} s, newest on the right\n", "")
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

/// A bar for each value, scaled to the highest. Only zero has no bar.
fn chart(values: impl Iterator<Item = f64> + Clone) -> String {
    const BARS: [char; 9] = [
        ' ', '\u{2581}', '\u{2582}', '\u{2583}', '\u{2584}', '\u{2585}', '\u{2586}', '\u{2587}',
        '\u{2588}',
    ];
    let highest = values.clone().fold(f64::MIN_POSITIVE, f64::max);
    values.map(|value| BARS[(8.0 * value / highest).ceil() as usize]).collect()
}

/// The members and the latest events; nothing for a target without a cluster.
fn cluster(tracker: &Tracker) -> String {
    let (members, events, mut text) = (tracker.members(), tracker.events(), String::new());
    for member in members.iter().take(MEMBERS_MAX) {
        let (name, state, slots) = (escaped(&member.name), member.state.name(), member.slots);
        write!(text, "\n{name:21} {state:8} leads {slots:5} slots").unwrap_or_default();
    }
    if let hidden @ 1.. = members.len().saturating_sub(MEMBERS_MAX) {
        write!(text, "\nand {hidden} more members").unwrap_or_default();
    }
    text.extend((!events.is_empty()).then_some('\n'));
    for event in &events[events.len().saturating_sub(EVENTS_MAX)..] {
        let [name, start, length, errors, _, longest] = event.cells();
        let name = escaped(&name);
        write!(text, "\n{start:>8}  {name}: {length}, errors {errors}, longest request {longest}")
            .unwrap_or_default();
    }
    text
}

#[cfg(test)]
mod tests {
    use indicatif::InMemoryTerm;

    use super::*;

    #[test]
    fn the_screen_shows_the_latest_figures_until_the_run_ends() {
        let terminal = InMemoryTerm::new(24, 80);
        let target = ProgressDrawTarget::term_like(Box::new(terminal.clone()));
        let mut screen = Screen::on(target, "resp://h:1\x1b[2J", Some(10 * SECOND));
        for number in 0..10 {
            let mut tick = Interval::starting_at(number * TICK_NANOS, 3);
            (tick.end_nanos, tick.errors) = (tick.end_nanos + TICK_NANOS, 1);
            tick.latency.record_n(1500, if number < 5 { 100 } else { 200 }).unwrap();
            screen.push(&tick, &Tracker::default());
        }
        let shown = terminal.contents();
        let lines = ["[2J", "10 %", "2k  \u{2584}\u{2588}", "1.5 ms", "all errors        10"];
        assert!(lines.iter().all(|line| shown.contains(line)), "{shown}");
        drop(screen);
        assert_eq!(terminal.contents(), "");
    }
}
