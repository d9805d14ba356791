//! What a benchmark sends. `bench::generator` turns a workload into requests.

pub(crate) mod flags;
pub(crate) mod json;
pub(crate) mod template;

use crate::bench::replay::Replay;
use crate::mix::{Op, OperationMix};
use json::{JsonMix, JsonOp};
use piccolo_resp::client::{Cause, ServerError};
use template::Template;

/// Maximum kinds of operation in a workload; each has its own histograms.
pub(crate) const OPERATIONS_MAX: usize = 32;
/// A message starts with the time for which it was scheduled, as this many hexadecimal digits.
pub(crate) const TIMESTAMP_BYTES: usize = 16;

/// The operations of a run, with their weights.
#[derive(Clone, Debug)]
pub(crate) struct Workload {
    pub(crate) kind: WorkloadKind,
    /// The name in reports and the weight of each operation. Requests refer to it by index.
    pub(crate) operations: Vec<(String, usize)>,
}

#[derive(Clone, Debug)]
pub(crate) enum WorkloadKind {
    /// `--ratio`, in any protocol.
    KeyValue(OperationMix),
    /// A get, and a set after each miss, in any protocol.
    LookAside,
    Commands(Vec<Template>),
    /// The operations are [`YcsbOp::ALL`].
    Ycsb {
        is_load_phase: bool,
    },
    Messaging(Messaging),
    Json(JsonMix),
    Replay(Replay),
}

/// An operation of YCSB's core workloads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum YcsbOp {
    Read,
    Update,
    Insert,
    Scan,
    ReadModifyWrite,
}

impl YcsbOp {
    pub(crate) const ALL: [Self; 5] =
        [Self::Read, Self::Update, Self::Insert, Self::Scan, Self::ReadModifyWrite];

    fn name(self) -> &'static str {
        ["read", "update", "insert", "scan", "rmw"][self as usize]
    }
}

/// Producers and consumers of `--keys` queues or channels.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Messaging {
    pub(crate) is_pubsub: bool,
    pub(crate) consumers_per_key: u64,
}

impl Messaging {
    /// How many consumers get each message.
    pub(crate) fn fan_out(self) -> u64 {
        if self.is_pubsub { self.consumers_per_key } else { 1 }
    }

    pub(crate) fn producer_command(self) -> &'static str {
        if self.is_pubsub { "publish" } else { "lpush" }
    }
}

impl Workload {
    fn key_value(mix: OperationMix) -> Self {
        let operations = Op::ALL.map(|op| (op.name().to_owned(), mix.weight_of(op))).into();
        Self { kind: WorkloadKind::KeyValue(mix), operations }
    }

    /// Each operation is named after its command: `get`, and `get#2` for the second `GET`.
    fn commands(templates: Vec<Template>, weights: &[usize]) -> Self {
        let name = |(at, template): (usize, &Template)| match templates[..=at]
            .iter()
            .filter(|other| other.name == template.name)
            .count()
        {
            1 => template.name.clone(),
            number => format!("{}#{number}", template.name),
        };
        let names = templates.iter().enumerate().map(name);
        let operations = names.zip(weights.iter().copied()).collect();
        Self { kind: WorkloadKind::Commands(templates), operations }
    }

    fn ycsb(weights: &[(YcsbOp, usize)], is_load_phase: bool) -> Self {
        let weight = |op| weights.iter().find(|(of, _)| *of == op).map_or(0, |(_, weight)| *weight);
        let operations = YcsbOp::ALL.map(|op| (op.name().to_owned(), weight(op))).into();
        Self { kind: WorkloadKind::Ycsb { is_load_phase }, operations }
    }

    fn json(mix: JsonMix) -> Self {
        let operations = JsonOp::NAMES.map(str::to_owned).into_iter().zip(mix.0).collect();
        Self { kind: WorkloadKind::Json(mix), operations }
    }

    fn look_aside() -> Self {
        Self { kind: WorkloadKind::LookAside, operations: vec![("lookup".to_owned(), 1)] }
    }

    /// The operations get their names as the file is read.
    pub(crate) fn replay(replay: Replay) -> Self {
        Self {
            kind: WorkloadKind::Replay(replay),
            operations: vec![(String::new(), 1); OPERATIONS_MAX],
        }
    }

    pub(crate) fn is_look_aside(&self) -> bool {
        matches!(self.kind, WorkloadKind::LookAside)
    }

    pub(crate) fn messaging(&self) -> Option<Messaging> {
        if let WorkloadKind::Messaging(messaging) = self.kind { Some(messaging) } else { None }
    }

    /// The index of each operation, repeated as often as its weight.
    pub(crate) fn sample_table(&self) -> Vec<u8> {
        let indexed = (0..).zip(&self.operations);
        indexed.flat_map(|(op, (_, weight))| std::iter::repeat_n(op, *weight)).collect()
    }

    /// The weights in the syntax of `--ratio`.
    pub(crate) fn to_ratio_string(&self) -> String {
        let used = self.operations.iter().filter(|(_, weight)| *weight > 0);
        used.map(|(name, weight)| format!("{name}={weight}")).collect::<Vec<_>>().join(",")
    }
}

/// Describes an error reply that shows a mistake in the workload, rather than a state of the target
/// that is worth measuring.
pub(crate) fn describe_mistake(operation: &str, error: &[u8]) -> Option<String> {
    let advice = match ServerError::of(error) {
        ServerError::Generic(Cause::UnknownCommand | Cause::UnknownSubcommand) => {
            "correct the command, or use a server that has it"
        }
        ServerError::Generic(Cause::Syntax | Cause::ArgumentCount) => "correct the command",
        ServerError::WrongType => "use other keys, e.g. with --key-prefix",
        ServerError::CrossSlot => "use one hash tag, e.g. {__key__}:a {__same_key__}:b",
        ServerError::NoAuth => "give the password with -a",
        ServerError::NoPermission { .. } => "give another --user",
        ServerError::Moved => "use resp+cluster:// for a cluster",
        _ => return None,
    };
    let error = String::from_utf8_lossy(error);
    // The reply to an unknown command goes on to quote values.
    let cause = error.split(", with args").next()?;
    Some(format!("the target rejects {operation}: {cause:.200}; {advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ratio_is_printed_as_it_was_given() {
        for text in ["get=9,set=1", "incr=1,del=2"] {
            assert_eq!(Workload::key_value(text.parse().unwrap()).to_ratio_string(), text);
        }
    }
}
