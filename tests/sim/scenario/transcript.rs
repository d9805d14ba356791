//! The output of a scenario, as text or as a sequence diagram.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use piccolo_schema::time::Moment;

use super::recording::Recording;
use super::{Error, language, letter};

const COLUMNS: usize = 96;

/// Shorter pauses are not shown.
const PAUSE_MIN: Duration = Duration::from_millis(100);

/// A sender or receiver. The numbers are a host and a shard.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Party {
    Client,
    Node(usize),
    Shard(usize, usize),
    Disk(usize),
}

impl fmt::Display for Party {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&match *self {
            Self::Client => "client".into(),
            Self::Node(host) => letter(host).into(),
            Self::Shard(host, shard) => format!("{}.shard{shard}", letter(host)),
            Self::Disk(host) => format!("{}.disk", letter(host)),
        })
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Arrow {
    pub(super) from: Party,
    pub(super) to: Party,
    /// The link is cut, or the receiver is down.
    pub(super) is_blocked: bool,
}

impl Party {
    pub(super) fn to(self, to: Self) -> Arrow {
        Arrow { from: self, to, is_blocked: false }
    }
}

/// Messages and notes, in the order in which they happened.
#[derive(Debug, Default)]
pub struct Transcript {
    entries: Vec<(Option<Arrow>, String)>,
    last_entry_at: Option<Moment>,
    pub(super) recording: Option<Recording>,
}

impl Transcript {
    /// A transcript that also records a [trace](Self::trace).
    pub fn with_trace() -> Self {
        Self { recording: Some(Recording::default()), ..Self::default() }
    }

    /// The player's trace of the scenario `file`, unless the file is wrong.
    pub fn trace(&self, file: &[u8], outcome: &Result<(), (usize, Error)>) -> Option<String> {
        let failure = match outcome {
            Ok(()) => None,
            Err((line, Error::Failed(cause))) => Some((*line, cause.as_str())),
            Err((_, Error::Invalid(_))) => return None,
        };
        Some(self.recording.as_ref()?.to_json(&language::source_lines(file), failure))
    }

    pub(super) fn message(&mut self, now: Moment, arrow: Arrow, text: String) {
        if let Some(recording) = &mut self.recording {
            recording.message(now, arrow, &text);
        }
        self.note_pause(now);
        self.entries.push((Some(arrow), text));
    }

    pub(super) fn note(&mut self, now: Moment, text: String) {
        self.note_pause(now);
        self.entries.push((None, text));
    }

    fn note_pause(&mut self, now: Moment) {
        let pause = now.since(self.last_entry_at.replace(now).unwrap_or(now));
        if pause >= PAUSE_MIN {
            self.entries.push((None, format!("({:.1} s later)", pause.as_secs_f64())));
        }
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// The lines from entry `first` on, without the commands that the scenario itself has sent.
    pub(super) fn results(&self, first: usize, with_arrows: bool) -> impl Iterator<Item = String> {
        let entries = self.entries[first..].chunks(1);
        entries
            .filter(|it| it[0].0.is_none_or(|arrow| arrow.from != Party::Client))
            .map(move |it| if with_arrows { line(it) } else { it[0].1.clone() })
    }

    /// One line per message. Equal messages to or from several nodes share a line.
    pub fn text(&self) -> String {
        let mut output = String::new();
        let mut rest = &self.entries[..];
        while !rest.is_empty() {
            let count = (2..=rest.len()).take_while(|it| share_line(&rest[..*it])).count() + 1;
            wrap(&mut output, "", "    ", &line(&rest[..count]));
            rest = &rest[count..];
        }
        output
    }

    /// One column per party, and each message's text to the right of its arrow.
    pub fn diagram(&self) -> String {
        let arrows = self.entries.iter().filter_map(|(arrow, _)| *arrow);
        let parties: BTreeSet<Party> = arrows.flat_map(|it| [it.from, it.to]).collect();
        let width = parties.iter().map(|it| it.to_string().len() + 2).fold(8, usize::max);
        let column = |party| parties.range(..party).count() * width;
        let names: Vec<String> = parties.iter().map(|it| format!("{it:width$}")).collect();
        let lifelines = vec!["|"; parties.len()].join(&" ".repeat(width - 1)) + "  ";
        let mut output = format!("{}\n", names.concat().trim_end());
        for (arrow, text) in &self.entries {
            let mut row = lifelines.clone();
            if let Some(arrow) = arrow {
                let (from, to) = (column(arrow.from), column(arrow.to));
                let span = from.min(to) + 1..from.max(to);
                row.replace_range(span.clone(), &"-".repeat(span.len()));
                let (at, head) = if from < to { (to - 1, ">") } else { (to + 1, "<") };
                row.replace_range(at..=at, if arrow.is_blocked { "x" } else { head });
            }
            wrap(&mut output, &row, &format!("{lifelines}  "), text);
        }
        output
    }
}

/// The distinct senders or receivers.
fn parties(entries: &[(Option<Arrow>, String)], side: fn(Arrow) -> Party) -> Vec<String> {
    let parties: BTreeSet<Party> = entries.iter().filter_map(|it| it.0.map(side)).collect();
    parties.iter().map(Party::to_string).collect()
}

fn share_line(entries: &[(Option<Arrow>, String)]) -> bool {
    let counts = [parties(entries, |it| it.from).len(), parties(entries, |it| it.to).len()];
    let contents: BTreeSet<_> =
        entries.iter().map(|(arrow, text)| (arrow.map(|it| it.is_blocked), text)).collect();
    contents.len() == 1 && counts.contains(&1) && counts.contains(&entries.len())
}

fn line(entries: &[(Option<Arrow>, String)]) -> String {
    let (Some(arrow), text) = &entries[0] else { return entries[0].1.clone() };
    let (from, to) = (parties(entries, |it| it.from), parties(entries, |it| it.to));
    let head = if arrow.is_blocked { 'x' } else { '>' };
    format!("{} -{head} {}: {text}", from.join(","), to.join(","))
}

fn wrap<'a>(output: &mut String, mut prefix: &'a str, later_prefix: &'a str, mut text: &str) {
    let width = COLUMNS.saturating_sub(later_prefix.len()).max(40);
    while text.len() > width
        && let Some(at) = text.as_bytes()[..=width].iter().rposition(|byte| *byte == b' ')
    {
        output.extend([prefix, text[..at].trim_end(), "\n"]);
        (prefix, text) = (later_prefix, &text[at + 1..]);
    }
    output.extend([prefix, text, "\n"]);
}
