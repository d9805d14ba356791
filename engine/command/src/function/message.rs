//! The messages between a shard and the leader of the libraries' slot. Each is an unanswered direct
//! request, and may be lost.

use piccolo_resp::{Args, Reply, number};
use piccolo_schema::time::Moment;

/// A shard's request for a lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Poll {
    /// Rises whenever the shard gives up its lease. Grants for earlier epochs are void.
    pub(super) epoch: u64,
    /// When the lease starts, on the shard's clock.
    pub(super) sent_at: Moment,
    /// The version of the shard's catalog.
    pub(super) version: u64,
}

/// What brings a catalog to the current version.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Update {
    /// The version to which it applies; 0 if it has all libraries.
    pub(super) base_version: u64,
    pub(super) version: u64,
    /// The name and the record of each changed library. A deleted library's record is empty.
    pub(super) records: Vec<(Vec<u8>, Vec<u8>)>,
}

/// A message about a lease on the libraries.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Message {
    /// Asks the leader for a lease.
    Poll(Poll),
    /// Grants the lease that a poll has asked for.
    Grant(Poll, Update),
    /// Asks a shard to give up its lease of this epoch.
    Revoke(u64),
}

impl Message {
    /// The first word of every message.
    pub const NAME: &[u8] = b"LIBRARIES";

    /// The body of the direct request.
    pub fn encode(&self) -> Vec<u8> {
        let (kind, numbers, records): (_, &[u64], &[_]) = match self {
            Self::Poll(poll) => ("POLL", &[poll.epoch, poll.sent_at.0, poll.version], &[]),
            Self::Grant(poll, Update { base_version, version, records }) => (
                "GRANT",
                &[poll.epoch, poll.sent_at.0, poll.version, *base_version, *version],
                records,
            ),
            Self::Revoke(epoch) => ("REVOKE", &[*epoch], &[]),
        };
        encode_command(&[Self::NAME, kind.as_bytes()], numbers, records)
    }

    /// `None` if the message is malformed.
    pub fn decode(args: &Args<'_>) -> Option<Self> {
        let number = |index| number::parse_u64(args.get(index));
        let poll =
            || Some(Poll { epoch: number(2)?, sent_at: Moment(number(3)?), version: number(4)? });
        Some(match (args.iter().nth(1)?, args.len()) {
            (b"POLL", 5) => Self::Poll(poll()?),
            (b"GRANT", 7..) => {
                let record = |at| (args.get(at - 1).to_vec(), args.get(at).to_vec());
                let records = (8..args.len()).step_by(2).map(record).collect();
                Self::Grant(
                    poll()?,
                    Update { base_version: number(5)?, version: number(6)?, records },
                )
            }
            (b"REVOKE", 3) => Self::Revoke(number(2)?),
            _ => return None,
        })
    }
}

/// Encodes a command of words, numbers, and the names and records of libraries.
pub(super) fn encode_command<B: AsRef<[u8]>>(
    words: &[&[u8]],
    numbers: &[u64],
    records: &[(B, B)],
) -> Vec<u8> {
    let mut body = Vec::new();
    let mut command = Reply::new(&mut body, false);
    command.array(words.len() + numbers.len() + 2 * records.len());
    for word in words {
        command.bulk(word);
    }
    for number in numbers {
        command.bulk(itoa::Buffer::new().format(*number).as_bytes());
    }
    for (name, record) in records {
        command.bulk(name.as_ref());
        command.bulk(record.as_ref());
    }
    body
}
