//! Checks transactions that read lists and append unique elements, as Jepsen's Elle does. The final
//! lists give the order of all writes, so the check needs no search.

use std::collections::BTreeMap;
use std::fmt;

use piccolo_schema::time::Moment;

use super::graph::Graph;
use crate::messaging::{Fate, Findings};

/// The elements of each key after the last transaction.
pub(super) type Lists = BTreeMap<String, Vec<usize>>;

/// The number of the transaction that appended each element to its key.
type Writers<'a> = BTreeMap<(&'a str, usize), usize>;

/// One command of a transaction. Its result is `None` until a reply has it.
#[derive(Clone, Debug)]
pub(super) enum Step {
    Append { key: String, element: usize, length: Option<usize> },
    Read { key: String, elements: Option<Vec<usize>> },
}

impl Step {
    pub(super) fn key(&self) -> &str {
        let (Self::Append { key, .. } | Self::Read { key, .. }) = self;
        key
    }

    fn as_append(&self) -> Option<(&str, usize)> {
        if let Self::Append { key, element, .. } = self { Some((key, *element)) } else { None }
    }

    fn as_read(&self) -> Option<(&str, &[usize])> {
        if let Self::Read { key, elements: Some(all) } = self { Some((key, all)) } else { None }
    }
}

/// A transaction, or a single command, as its client saw it.
#[derive(Debug)]
pub(super) struct Transaction {
    pub(super) command: &'static str,
    pub(super) steps: Vec<Step>,
    pub(super) invoked: Moment,
    /// [`Moment::NEVER`] without a reply.
    pub(super) answered: Moment,
    pub(super) fate: Fate,
    /// A power cut may have removed it as a whole, or the elements that it read.
    pub(super) may_be_lost: bool,
    /// Equal for the transactions that a client has sent at once.
    pub(super) pipeline: Option<usize>,
}

impl Transaction {
    pub(super) fn new(command: &'static str, steps: Vec<Step>, invoked: Moment) -> Self {
        let (answered, fate) = (Moment::NEVER, Fate::Unknown);
        Self { command, steps, invoked, answered, fate, may_be_lost: false, pipeline: None }
    }

    pub(super) fn appends(&self) -> impl Iterator<Item = (&str, usize)> {
        self.steps.iter().filter_map(Step::as_append)
    }

    fn reads(&self) -> impl Iterator<Item = (&str, &[usize])> {
        self.steps.iter().filter_map(Step::as_read)
    }

    /// Checks that it took effect as a whole or not at all. Returns whether it took effect.
    fn check_atomic(&self, lists: &Lists, findings: &mut Findings) -> bool {
        let (present, absent): (Vec<_>, Vec<_>) =
            self.appends().partition(|(key, element)| lists[*key].contains(element));
        let is_acknowledged = self.fate == Fate::Acknowledged;
        if !present.is_empty() {
            findings.require(absent.is_empty(), || format!("torn: {absent:?} missing of {self}"));
            findings.require(self.fate != Fate::Refused, || format!("refused but stored: {self}"));
            return true;
        }
        if !absent.is_empty() {
            findings.require(!is_acknowledged || self.may_be_lost, || format!("lost: {self}"));
            findings.count("acknowledged, and lost in a power cut", is_acknowledged.into());
            return false;
        }
        let has_lost_reads = self.reads().any(|(key, read)| !lists[key].starts_with(read));
        is_acknowledged && !(self.may_be_lost && has_lost_reads)
    }

    /// Checks each result against the final list, and against the transaction's own appends.
    fn check_results(&self, lists: &Lists, findings: &mut Findings) {
        for (position, step) in self.steps.iter().enumerate() {
            let (key, list) = (step.key(), &lists[step.key()]);
            let is_right = match step {
                Step::Append { element, length: Some(length), .. } => {
                    list.iter().position(|it| it == element).is_none_or(|at| at + 1 == *length)
                }
                Step::Read { elements: Some(read), .. } => {
                    let is_visible_if_earlier = |(at, other): (usize, &Step)| {
                        let own = other.as_append().filter(|(other_key, _)| *other_key == key);
                        own.is_none_or(|(_, element)| read.contains(&element) == (at < position))
                    };
                    list.starts_with(read)
                        && self.steps.iter().enumerate().all(is_visible_if_earlier)
                }
                _ => true,
            };
            findings.require(is_right, || format!("wrong result: {key} ends as {list:?}: {self}"));
        }
    }
}

impl fmt::Display for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {} us, {:?}", self.command, self.invoked.0, self.fate)?;
        if self.answered != Moment::NEVER {
            write!(f, " at {} us", self.answered.0)?;
        }
        self.steps.iter().try_for_each(|step| match step {
            Step::Append { key, element, .. } => write!(f, "; append {key} {element}"),
            Step::Read { key, elements: Some(all) } => write!(f, "; read {key} {all:?}"),
            Step::Read { key, elements: None } => write!(f, "; read {key}"),
        })
    }
}

/// Checks that the history is atomic and strictly serializable. `lists` has all its keys.
pub(super) fn check(history: &[Transaction], lists: &Lists, findings: &mut Findings) {
    let committed: Vec<&Transaction> =
        history.iter().filter(|it| it.check_atomic(lists, findings)).collect();
    let mut writers = Writers::new();
    for (number, transaction) in committed.iter().enumerate() {
        transaction.check_results(lists, findings);
        writers.extend(transaction.appends().map(|append| (append, number)));
    }
    for (key, list) in lists {
        for (at, element) in list.iter().enumerate() {
            let is_known = writers.contains_key(&(key.as_str(), *element));
            findings.require(is_known, || format!("never appended: {element} in {key}"));
            let is_first = !list[..at].contains(element);
            findings.require(is_first, || format!("doubled: {element} in {key} {list:?}"));
        }
    }
    check_winners(&committed, findings);
    check_unknown(&committed, lists, findings);
    let mut graph = data_dependencies(&committed, lists, &writers);
    add_real_time_order(&committed, &mut graph);
    add_pipeline_order(&committed, &mut graph);
    if let Some(cycle) = graph.cycle() {
        let lines = cycle.iter().map(|(node, edge)| format!("  {}\n    {edge}", committed[*node]));
        let lines = lines.collect::<Vec<_>>().join(" edge to\n");
        findings.violations.push(format!("cycle:\n{lines} edge to the first"));
    }
}

/// At most one transaction may read a state of a key and then append to that key. Two would also
/// form a cycle, but only one cycle is reported.
fn check_winners(committed: &[&Transaction], findings: &mut Findings) {
    let mut winners = BTreeMap::new();
    for (number, transaction) in committed.iter().enumerate() {
        for (key, read) in transaction.reads() {
            if transaction.appends().any(|(it, element)| it == key && !read.contains(&element)) {
                let first = *winners.entry((key, read)).or_insert(number);
                findings.require(first == number, || {
                    format!("two winners: on {key}\n  {}\n  {transaction}", committed[first])
                });
            }
        }
    }
}

/// A transaction that got `UNKNOWN` and took effect precedes all later steps on the keys that it
/// wrote. Nothing is promised for the keys that it only read.
fn check_unknown(committed: &[&Transaction], lists: &Lists, findings: &mut Findings) {
    let durable = || committed.iter().filter(|it| !it.may_be_lost);
    for unknown in durable().filter(|it| it.fate == Fate::Unknown) {
        for (key, element) in unknown.appends() {
            let ahead = lists[key].split(|it| *it == element).next().unwrap_or_default();
            for later in durable().filter(|it| it.invoked >= unknown.answered) {
                let misses = later.reads().any(|it| it.0 == key && !it.1.contains(&element));
                let overtakes = later.appends().any(|it| it.0 == key && ahead.contains(&it.1));
                findings.require(!misses && !overtakes, || {
                    format!("write after UNKNOWN: on {key}\n  {unknown}\n  follows {later}")
                });
            }
        }
    }
}

fn data_dependencies(committed: &[&Transaction], lists: &Lists, writers: &Writers<'_>) -> Graph {
    let mut graph = Graph::new(committed.len());
    let writer = |key: &str, at: usize| writers.get(&(key, *lists[key].get(at)?)).copied();
    for (key, list) in lists {
        for (from, to) in (1..list.len()).filter_map(|at| writer(key, at - 1).zip(writer(key, at)))
        {
            graph.add(from, to, "write-write");
        }
    }
    for (reader, transaction) in committed.iter().enumerate() {
        for (key, read) in transaction.reads().filter(|(key, read)| lists[*key].starts_with(read)) {
            if let Some(last) = read.len().checked_sub(1).and_then(|at| writer(key, at)) {
                graph.add(last, reader, "write-read");
            }
            if let Some(next) = writer(key, read.len()) {
                graph.add(reader, next, "read-write");
            }
        }
    }
    graph
}

/// Orders each transaction after those acknowledged before it began. Omits transitive edges, whose
/// number is quadratic. [`check_unknown`] orders the transactions that got `UNKNOWN`.
fn add_real_time_order(committed: &[&Transaction], graph: &mut Graph) {
    let mut acknowledged: Vec<(usize, &Transaction)> = committed
        .iter()
        .copied()
        .enumerate()
        .filter(|it| it.1.fate == Fate::Acknowledged)
        .collect();
    acknowledged.sort_by_key(|(_, it)| it.answered);
    for (to, later) in committed.iter().enumerate() {
        let count = acknowledged.partition_point(|(_, it)| it.answered < later.invoked);
        let mut last_invoked = Moment(0);
        for (from, earlier) in acknowledged[..count].iter().rev() {
            if earlier.answered < last_invoked {
                break;
            }
            last_invoked = last_invoked.max(earlier.invoked);
            graph.add(*from, to, "real-time");
        }
    }
}

/// Orders each acknowledged transaction before the later ones of its pipeline.
fn add_pipeline_order(committed: &[&Transaction], graph: &mut Graph) {
    for (from, earlier) in committed.iter().enumerate() {
        if earlier.pipeline.is_some() && earlier.fate == Fate::Acknowledged {
            let later = (from + 1..committed.len())
                .take_while(|to| committed[*to].pipeline == earlier.pipeline);
            later.for_each(|to| graph.add(from, to, "pipeline"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digits(text: &str) -> Vec<usize> {
        text.bytes().map(|digit| usize::from(digit - b'0')).collect()
    }

    /// `ok 1 5 x+3 y=12` is acknowledged, runs from 1 to 5, appends 3 to x and reads [1, 2] in y.
    /// `x+32` also got the length 2. `cut` is acknowledged just before a power cut. `older` got
    /// `UNKNOWN` in a cluster with an older member. The time `?` means no reply.
    fn parse(text: &str) -> Transaction {
        let words: Vec<&str> = text.split(' ').collect();
        let step = |word: &&str| {
            let (key, numbers) = (word[..1].to_owned(), digits(&word[2..]));
            match &word[1..2] {
                "+" => Step::Append { key, element: numbers[0], length: numbers.get(1).copied() },
                _ => Step::Read { key, elements: Some(numbers) },
            }
        };
        let time = |at: usize| words[at].parse().map_or(Moment::NEVER, Moment);
        let fate = match words[0] {
            "unknown" => Fate::Unknown,
            "refused" => Fate::Refused,
            _ => Fate::Acknowledged,
        };
        let new = Transaction::new("MULTI", words[3..].iter().map(step).collect(), time(1));
        let may_be_lost = words[0] == "cut";
        Transaction { answered: time(2), fate, may_be_lost, ..new }
    }

    fn findings(history: &[&str], x: &str, y: &str) -> Findings {
        let history: Vec<Transaction> = history.iter().copied().map(parse).collect();
        let mut findings = Findings::default();
        check(&history, &[("x".into(), digits(x)), ("y".into(), digits(y))].into(), &mut findings);
        findings
    }

    #[track_caller]
    fn assert_broken(history: &[&str], x: &str, y: &str, expected: &[&str]) {
        assert_eq!(findings(history, x, y).broken(), expected);
    }

    #[track_caller]
    fn assert_cycle(history: &[&str], x: &str, y: &str, expected: &[&str]) {
        let violations = findings(history, x, y).violations.concat();
        let edges = violations.lines().filter_map(|line| Some(line.split_once(" edge")?.0.trim()));
        assert_eq!(edges.collect::<Vec<_>>(), expected, "{violations}");
    }

    #[test]
    fn concurrent_transactions_may_commit_in_any_order() {
        let history = ["ok 1 9 x=2 x+12 x=21 y+3", "ok 2 8 x+21 y=", "ok 3 7 x=21 y=3"];
        assert_broken(&history, "21", "3", &[]);
    }

    #[test]
    fn an_unknown_transaction_is_wholly_present_or_wholly_absent() {
        assert_broken(&["unknown 1 2 x+1 y+2"], "1", "2", &[]);
        assert_broken(&["unknown 1 2 x+1 y+2"], "", "", &[]);
        assert_broken(&["unknown 1 2 x+1 y+2"], "1", "", &["torn"]);
    }

    #[test]
    fn a_transaction_that_got_unknown_precedes_later_steps_on_its_written_keys() {
        assert_broken(&["unknown 1 2 x+1", "ok 3 4 x="], "1", "", &["write after UNKNOWN"]);
        assert_broken(&["unknown 1 2 x+1", "ok 3 4 x+2"], "21", "", &["write after UNKNOWN"]);
        assert_broken(&["unknown 1 2 x+1", "ok 3 4 x="], "", "", &[]);
        assert_broken(&["unknown 1 3 x+1", "ok 2 4 x=", "ok 4 5 x=1 x+2"], "12", "", &[]);
        assert_broken(&["unknown 1 2 y=2 x+1", "ok 3 4 y+2"], "1", "2", &[]);
    }

    #[test]
    fn a_transaction_may_be_late_without_a_reply_or_in_a_power_cut() {
        assert_broken(&["unknown 1 ? x+1", "ok 3 4 x="], "1", "", &[]);
        assert_broken(&["unknown 1 2 x+1", "cut 3 4 x="], "1", "", &[]);
    }

    #[test]
    fn the_lists_hold_each_acknowledged_element_once_and_no_refused_one() {
        assert_broken(&["ok 1 2 x+1"], "", "", &["lost"]);
        assert_broken(&["ok 1 2 x+1"], "11", "", &["doubled"]);
        assert_broken(&["ok 1 2 x+1"], "1", "1", &["never appended"]);
        assert_broken(&["refused 1 2 x+1"], "1", "", &["refused but stored"]);
    }

    #[test]
    fn results_must_match_the_final_order_and_own_appends() {
        assert_broken(&["refused 1 2 x+1", "ok 1 2 x=1"], "", "", &["wrong result"]);
        assert_broken(&["ok 1 2 x+11", "ok 1 2 x+21"], "12", "", &["wrong result"]);
        assert_broken(&["ok 1 2 x+1 x="], "1", "", &["wrong result"]);
        assert_broken(&["ok 1 2 x=1 x+1"], "1", "", &["wrong result"]);
    }

    #[test]
    fn a_power_cut_removes_only_whole_transactions_that_no_survivor_read() {
        assert_broken(&["cut 1 2 x+1 y+2", "cut 3 4 x=1", "ok 5 6 x= x+3"], "3", "", &[]);
        assert_broken(&["cut 1 2 x+1 y+2"], "", "2", &["torn"]);
        assert_broken(&["cut 1 2 x+1", "cut 3 4 x=1 y+2"], "", "2", &["wrong result"]);
    }

    #[test]
    fn two_winners_of_one_watch_are_named() {
        assert_broken(&["ok 1 2 x= x+1", "ok 1 2 x= x+2"], "12", "", &["two winners", "cycle"]);
    }

    #[test]
    fn each_kind_of_dependency_can_close_a_cycle() {
        assert_cycle(&["ok 1 2 x+1 y+2", "ok 1 2 x+3 y+4"], "13", "42", &["write-write"; 2]);
        assert_cycle(&["ok 1 2 x= y+1", "ok 1 2 y= x+2"], "2", "1", &["read-write"; 2]);
        assert_cycle(&["ok 1 2 x+1 y+2", "ok 1 2 x=1 y="], "1", "2", &["write-read", "read-write"]);
        assert_cycle(&["ok 1 2 x+1", "ok 3 4 x="], "1", "", &["real-time", "read-write"]);
    }

    #[test]
    fn a_stale_read_is_found_behind_unrelated_transactions() {
        let history = ["ok 1 2 x+1", "ok 3 4 y=", "ok 1 5 y=", "ok 6 7 x="];
        assert_cycle(&history, "1", "", &["real-time", "real-time", "read-write"]);
    }
}
