//! Describes the messages between nodes, by the names of the Raft and SWIM papers.

use std::collections::BTreeMap;

use capnp::message::ReaderOptions;
use piccolo_schema::database::Database;
use piccolo_schema::gossip_capnp::datagram::{self, Which};
use piccolo_schema::ids::{NodeId, Slot, Term, Version};
use piccolo_schema::link::Outcome;
use piccolo_schema::shard_message::{Permit, ShardMessage};
use piccolo_schema::slot_message::{Body, Change, ChangeKind, Config, DiskInfo, SlotMessage};
use piccolo_store::records::{self, Record};

use super::language::Topic;
use super::resp;

/// Short forms of node ids and versions.
#[derive(Default)]
pub(super) struct Names {
    /// The letter of each instance that has run.
    pub(super) letters: BTreeMap<NodeId, char>,
    /// Each slot's version once the cluster has started. It has many digits, and is shown as 1.0.
    pub(super) first_versions: BTreeMap<Slot, Version>,
}

impl Names {
    /// A placeholder has no name.
    pub(super) fn of(&self, node: NodeId) -> String {
        self.letters.get(&node).unwrap_or(&'?').to_string()
    }

    pub(super) fn config(&self, config: &Config) -> String {
        let list = |nodes: &[NodeId]| {
            let mut names: Vec<String> = nodes.iter().map(|node| self.of(*node)).collect();
            names.sort();
            names.join(",")
        };
        let label = if config.learners.is_empty() { "" } else { " learners=" };
        format!("voters={}{label}{}", list(&config.voters), list(&config.learners))
    }

    pub(super) fn term(&self, slot: Slot, term: Term) -> u32 {
        term.0.checked_sub(self.first_versions[&slot].term.0).map_or(term.0, |later| later + 1)
    }

    pub(super) fn version(&self, slot: Slot, version: Version) -> String {
        let seq = version.seq.checked_sub(self.first_versions[&slot].seq).unwrap_or(version.seq);
        format!("{}.{seq}", self.term(slot, version.term))
    }
}

/// A message between replicas, and the topics that show it.
pub(super) fn slot_message(
    message: &SlotMessage,
    disk: DiskInfo,
    names: &Names,
) -> (&'static [Topic], String) {
    use Topic::{Elections, Leases, Migration, Replication};
    let slot = message.slot;
    let (term, version) = (names.term(slot, message.term), |it| names.version(slot, it));
    let (topics, text): (&[Topic], String) = match &message.body {
        Body::Piece { snapshot: 0, .. } => (&[], "Comparison".into()),
        Body::Append { .. } if message.term == Term(0) => (&[Elections], "RecoveryPoll".into()),
        Body::Ack { .. } if message.term == Term(0) => (&[Elections], "ReplicaStatus".into()),
        Body::Append { prev, changes, .. } if changes.is_empty() => {
            (&[Replication], format!("Append (nothing after {})", version(*prev)))
        }
        Body::Append { changes, .. } => {
            let has_config = changes.iter().any(|it| matches!(it.kind, ChangeKind::Config(_)));
            let texts: Vec<String> = changes.iter().map(|it| change(slot, it, names)).collect();
            let text = format!("Append {}", texts.join("; "));
            (if has_config { &[Replication, Migration] } else { &[Replication] }, text)
        }
        Body::Ack { member: false, .. } => (&[Replication], "Ack (no replica)".into()),
        Body::Ack { last, .. } => (&[Replication], format!("Ack {}", version(*last))),
        Body::Open { .. } => (&[Replication, Migration], "SnapshotStart".into()),
        Body::Piece { records, .. } => {
            (&[Replication, Migration], format!("SnapshotChunk {}", entries(records)))
        }
        Body::Close { last, .. } => {
            (&[Replication, Migration], format!("SnapshotEnd {}", version(*last)))
        }
        Body::Dismiss(_) => (&[Migration], "Dismiss".into()),
        Body::Stand(_) => (&[Elections, Migration], "TimeoutNow".into()),
        Body::Canvass { pre, last, .. } => {
            let (name, term) = if *pre { ("PreVote", term + 1) } else { ("Vote", term) };
            (&[Elections], format!("Request{name} term={term} last={}", version(*last)))
        }
        Body::Vote { pre: true } => (&[Elections], format!("PreVote term={}", term + 1)),
        Body::Vote { pre: false } => (&[Elections], format!("Vote term={term}")),
        Body::Inquire(term) => {
            (&[Leases], format!("RequestRelease term={}", names.term(slot, *term)))
        }
        Body::Released(term) => (&[Leases], format!("Released term={}", names.term(slot, *term))),
    };
    match disk {
        DiskInfo::FsyncRequest => (topics, format!("{text} (fsync requested)")),
        DiskInfo::Position { durable, .. } => {
            (topics, format!("{text} durable={}", version(durable)))
        }
        _ => (topics, text),
    }
}

fn change(slot: Slot, change: &Change, names: &Names) -> String {
    let content = match &change.kind {
        ChangeKind::Empty => "(no-op)".into(),
        ChangeKind::Data(records) => entries(records),
        ChangeKind::Config(config) => names.config(config),
    };
    format!("{} {content}", names.version(slot, change.version))
}

fn entries(mut records: &[u8]) -> String {
    let mut texts = Vec::new();
    while let Ok(Some((database, record))) = records::take_next(&mut records) {
        let key = record.key().unwrap_or_default().escape_ascii();
        texts.push(match record {
            _ if database == Database::SYSTEM => "(internal record)".into(),
            Record::Put(entry) => format!("{key}={}", entry.value.escape_ascii()),
            Record::Delete(_) => format!("delete {key}"),
            Record::Clear => "delete all".into(),
            Record::Patch(_) | Record::Alter(_) | Record::Rename(_) => format!("edit {key}"),
        });
    }
    texts.join(", ")
}

pub(super) fn request(body: &[u8]) -> (Topic, String) {
    let message = ShardMessage::decode(body);
    if let Some(ShardMessage::CancelRequest(_)) = message {
        return (Topic::Forwarding, "CancelRequest".into());
    }
    if let Some(ShardMessage::CommitStep(_, step)) = message {
        let name = format!("{step:?}").to_lowercase();
        return (Topic::Transactions, name.chars().take_while(char::is_ascii_alphabetic).collect());
    }
    let commands = resp::commands(body);
    match commands.first().map(Vec::as_slice) {
        Some([name, step, ..]) if name.starts_with("TXN.") => {
            let text = format!("{step} {}", resp::pipeline(&commands[1..]));
            (Topic::Transactions, text.trim_end().into())
        }
        _ => (Topic::Forwarding, format!("Request {}", resp::pipeline(&commands))),
    }
}

/// What a message says about the permit of `slot`. It omits the renewals of leases.
pub(super) fn permit(message: &ShardMessage, slot: Slot, names: &Names) -> Option<String> {
    let find = |name: &str, permits: &[Permit]| {
        let permit = permits.iter().find(|it| it.slot == slot)?;
        Some(format!("{name} {}", names.version(slot, permit.version)))
    };
    match message {
        ShardMessage::PermitRequest(it) => find("ReturnPermit", &it.returned)
            .or_else(|| it.wanted.contains(&slot).then(|| "RequestPermit".into())),
        ShardMessage::PermitGrant(it) => {
            find("RevokePermit", &it.revoked).or_else(|| find("Permit", &it.issued))
        }
        _ => None,
    }
}

pub(super) fn outcome(outcome: Outcome<'_>, names: &Names) -> String {
    match outcome {
        Outcome::Done(mut bytes) => {
            format!("Reply {}", resp::take_reply(&mut bytes).unwrap_or_else(|| "(long)".into()))
        }
        Outcome::Bounced(route) => format!("Redirect leader={}", names.of(route.leader)),
        Outcome::Unknown => "Reply (outcome unknown)".into(),
    }
}

/// Decodes a datagram for `read`, whose argument borrows from the unpacked message.
fn decode<T>(
    datagram: &[u8],
    read: impl FnOnce(datagram::WhichReader<'_>) -> Option<T>,
) -> Option<T> {
    let message = capnp::serialize_packed::read_message(datagram, ReaderOptions::new()).ok()?;
    read(message.get_root::<datagram::Reader<'_>>().ok()?.which().ok()?)
}

/// A datagram of the failure detector.
pub(super) fn probe(datagram: &[u8], names: &Names) -> Option<String> {
    decode(datagram, |body| match body {
        Which::Ping(_) => Some("ping".into()),
        Which::Ack(_) => Some("ack".into()),
        Which::Nack(_) => Some("nack".into()),
        Which::PingRequest(request) => {
            let id = request.ok()?.get_target().ok()?;
            let target = NodeId(u128::from(id.get_high()) << 64 | u128::from(id.get_low()));
            Some(format!("ping-req {}", names.of(target)))
        }
        _ => None,
    })
}

/// One datagram can be both a heartbeat and the reply to one.
pub(super) struct Beat {
    pub(super) is_request: bool,
    pub(super) is_grant: bool,
}

pub(super) fn beat(datagram: &[u8]) -> Option<Beat> {
    decode(datagram, |body| {
        let (is_request, epoch) = match body {
            Which::Heartbeat(_) => (true, 0),
            Which::Support(reply) => (false, reply.ok()?.get_epoch()),
            Which::Beat(beat) => beat.map(|it| (it.get_sent() > 0, it.get_epoch().into())).ok()?,
            _ => return None,
        };
        Some(Beat { is_request, is_grant: epoch > 0 })
    })
}

/// Rows of an offset, two Cap'n Proto words, and their printable characters.
pub(super) fn hex_dump(frame: &[u8]) -> impl Iterator<Item = String> {
    frame.chunks(16).enumerate().map(|(row, bytes)| {
        let hex = |word: &[u8; 8]| format!("{:016x}", u64::from_be_bytes(*word));
        let words: Vec<String> = bytes.as_chunks().0.iter().map(hex).collect();
        let printable = |it: &u8| if it.is_ascii_graphic() { char::from(*it) } else { '.' };
        let text: String = bytes.iter().map(printable).collect();
        format!("{:5}  {:33}  {text}", row * 16, words.join(" "))
    })
}
