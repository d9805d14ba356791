//! The requests between shards, and their answers. Each new request is a variant here, unless it
//! borrows its commands, as the steps of batches do.

pub mod batch_step;
pub mod cache;
pub mod channel_name;
pub mod code;
mod commit_step;
mod permits;
pub mod shard_sweep;
mod slot_query;
mod transfer;
mod watched_keys;

use std::time::Duration;

use capnp::message::{Builder, HeapAllocator, Reader, ReaderOptions};
use capnp::serialize::{self, BufferSegments};

use crate::database::Database;
use crate::features::RELEASE_0_8;
use crate::ids::{Era, NodeId, Slot};
use crate::peer_capnp::shard_message as wire;
use crate::time::Moment;
use cache::{CacheReport, LostSlots, read_nodes, write_nodes};
use channel_name::ChannelName;
use code::CodeMessage;
pub use commit_step::ValuePage;
pub use commit_step::{AttemptBytes, CommitStep};
pub use permits::{Permit, PermitGrant, PermitRequest};
use shard_sweep::{ShardSweep, SweptSlots};
pub use slot_query::{Question, SlotAnswers, SlotQuery};
use slot_query::{read_slots, write_slots};
pub use transfer::{Selection, Transfer, ValuePart, ValueRead};
pub use watched_keys::WatchedKeys;

/// Enough for most messages. The default would clear 8 KiB for each.
const FIRST_SEGMENT_WORDS: u32 = 32;

/// Precedes a message. It is invalid RESP, so no release takes what follows for a command.
const TAG: &[u8] = b"*capnp\r\n";

/// A request for the leader of a slot or for one particular shard, or the answer to one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ShardMessage {
    /// The restore with this id is complete, so the slot's marker may expire soon.
    EndRestore(u64),
    /// The answer to `EndRestore`: whether a node with a replica of the slot is full.
    RestoreEnded(bool),
    /// A step of this attempt. It is answered like the other steps of a transaction.
    CommitStep(AttemptBytes, CommitStep),
    /// This attempt still needs its locks, in all slots of the shard.
    RenewLocks(AttemptBytes),
    /// The answer to `RenewLocks`.
    LocksRenewed,
    /// The sender still runs the transaction in the receiver's request with this id, whose timeout
    /// is to start again.
    RenewRequest(u64),
    /// The answer to `RenewRequest`: whether the timeout has started again.
    RequestRenewed(bool),
    /// Stops the scripts that the sender's node has submitted to other nodes. A shard of that node
    /// passes the request on.
    KillScripts {
        /// It stands for FUNCTION KILL, not SCRIPT KILL.
        functions: bool,
    },
    /// The answer to `KillScripts`: whether there were any.
    ScriptsKilled(bool),
    /// Asks one shard about many of its slots.
    QuerySlots(SlotQuery),
    /// The answer to `QuerySlots`.
    SlotAnswers(SlotAnswers),
    /// An answer to [`Question::Wait`]: this key has elements.
    KeyReady(Vec<u8>),
    /// An answer to [`Question::Wait`]: it stands only in its other slots.
    SlotsNotLed(Vec<Slot>),
    /// Reads or writes parts of values, inside a step of a transaction.
    Transfer(Transfer),
    /// A follower has read these keys, so eviction should spare them.
    KeysUsed(Database, Vec<Vec<u8>>),
    /// Asks for read permits, or returns them. It has no answer.
    PermitRequest(PermitRequest),
    /// Issues or revokes read permits. It has no answer.
    PermitGrant(PermitGrant),
    /// The sender's write with this id must not start any more. The answer is the error `UNKNOWN`.
    CancelRequest(u64),
    /// The WATCH records of the request's slot, for its next leader. It has no answer.
    WatchedKeys(WatchedKeys),
    /// Counts or lists the keys in a set of slots of one shard.
    Sweep(ShardSweep),
    /// The answer to `Sweep`.
    Swept(SweptSlots),
    /// The sender has added its subscriptions to a directory slot that was recreated in this era.
    EndResubscription(Era),
    /// The answer to `EndResubscription`: false if lookups may have omitted the sender meanwhile.
    ResubscriptionEnded(bool),
    /// About a cache node's copy of the libraries and scripts.
    Code(CodeMessage),
    /// The state of a cache's node. The answer is the state of the receiver.
    CacheReport(Box<CacheReport>),
    /// Asks which of these slots of a cache the receiver lacks, and answers that.
    LostSlots(LostSlots),
    /// Asks a shard whether the setting `read-only` is in force.
    CheckReadOnly {
        /// The timestamp of the setting, in Unix milliseconds.
        changed_at: u64,
        /// The receiver is to store markers in its slots.
        marks: bool,
        /// The members that the sender cannot ask. Empty unless all members have release 0.7.0.
        absent: Vec<NodeId>,
    },
    /// The answer to `CheckReadOnly`: a bitmap of the led slots with a durable marker. `None` if
    /// the shard has another setting, or unfinished writes.
    MarkedSlots(Option<Vec<u8>>),
    /// The receiver's subscribers may have missed messages. It is answered like `MISSED`.
    MissedMessages {
        /// The channels of the messages.
        channels: Vec<ChannelName>,
        /// A subscriber that is younger is owed none of them.
        age: Duration,
    },
    /// As `MissedMessages`, for keyspace notifications of this age.
    MissedEvents(Duration),
    /// Another answer to `CheckReadOnly`: those absent members that may hold elements which were
    /// popped in the shard's slots.
    PopHolders(Vec<NodeId>),
    /// Asks a shard to wait for the commands that began before their clients were closed, paused or
    /// given other permissions. After a change of users, it lists the nodes that are asked. The
    /// writes that other nodes have sent so far must then not start.
    Quiesce(Vec<NodeId>),
    /// The answer to `Quiesce`: whether those commands have ended in time.
    Quiesced(bool),
    /// Pauses a shard's clients, also beyond the timeout while the sender waits for their earlier
    /// commands. The answer is the latest end of that wait, by the receiver's clock.
    PauseClients {
        /// The timeout of CLIENT PAUSE.
        timeout: Duration,
        /// Whether all commands are paused, and not only writes.
        includes_reads: bool,
    },
    /// The sender's wait is over, so the pause lasts for `timeout` from now.
    RestartPause {
        /// The timeout of CLIENT PAUSE.
        timeout: Duration,
        /// The answer to `PauseClients`.
        held_until: Moment,
    },
    /// Ends the pause of a shard's clients.
    UnpauseClients,
}

impl ShardMessage {
    /// The [feature](crate::features) that its receiver needs.
    pub fn feature(&self) -> u64 {
        match self {
            Self::CommitStep(_, CommitStep::ReleaseUnconfirmed)
            | Self::PauseClients { .. }
            | Self::RestartPause { .. }
            | Self::UnpauseClients => RELEASE_0_8,
            Self::CommitStep(..)
            | Self::EndRestore(_)
            | Self::Transfer(_)
            | Self::RestoreEnded(_)
            | Self::RenewRequest(_)
            | Self::RequestRenewed(_)
            | Self::KillScripts { .. }
            | Self::ScriptsKilled(_)
            | Self::QuerySlots(_)
            | Self::SlotAnswers(_)
            | Self::KeyReady(_)
            | Self::KeysUsed(..)
            | Self::SlotsNotLed(_)
            | Self::PermitRequest(_)
            | Self::PermitGrant(_)
            | Self::RenewLocks(_)
            | Self::LocksRenewed
            | Self::EndResubscription(_)
            | Self::ResubscriptionEnded(_)
            | Self::Code(_)
            | Self::CancelRequest(_)
            | Self::WatchedKeys(_)
            | Self::Sweep(_)
            | Self::Swept(_)
            | Self::CacheReport(_)
            | Self::CheckReadOnly { .. }
            | Self::MarkedSlots(_)
            | Self::LostSlots(_)
            | Self::PopHolders(_)
            | Self::Quiesce(_)
            | Self::Quiesced(_)
            | Self::MissedMessages { .. }
            | Self::MissedEvents(_) => 0,
        }
    }

    /// Whether it may add data. If not, it is repeated when a leader's answer is lost.
    pub fn writes(&self) -> bool {
        match self {
            Self::EndRestore(_) => true,
            Self::RestoreEnded(_)
            | Self::RenewRequest(_)
            | Self::RequestRenewed(_)
            | Self::KillScripts { .. }
            | Self::ScriptsKilled(_)
            | Self::QuerySlots(_)
            | Self::SlotAnswers(_)
            | Self::KeyReady(_)
            | Self::KeysUsed(..)
            | Self::SlotsNotLed(_)
            | Self::PermitRequest(_)
            | Self::PermitGrant(_)
            | Self::RenewLocks(_)
            | Self::CancelRequest(_)
            | Self::WatchedKeys(_)
            | Self::Sweep(_)
            | Self::Swept(_)
            | Self::CacheReport(_)
            | Self::LostSlots(_)
            | Self::CheckReadOnly { .. }
            | Self::MarkedSlots(_)
            | Self::PopHolders(_)
            | Self::EndResubscription(_)
            | Self::ResubscriptionEnded(_)
            | Self::Code(_)
            | Self::Quiesce(_)
            | Self::Quiesced(_)
            | Self::MissedMessages { .. }
            | Self::MissedEvents(_)
            | Self::PauseClients { .. }
            | Self::RestartPause { .. }
            | Self::UnpauseClients
            | Self::LocksRenewed => false,
            Self::Transfer(transfer) => matches!(transfer, Transfer::Write { .. }),
            Self::CommitStep(_, step) => {
                matches!(step, CommitStep::Stage { .. } | CommitStep::WritePage(_))
            }
        }
    }

    /// Whether `bytes` start like a message.
    #[inline]
    pub fn has_tag(bytes: &[u8]) -> bool {
        bytes.starts_with(TAG)
    }

    /// The body of a request or of a reply.
    pub fn encode(&self) -> Vec<u8> {
        let list_bytes = match self {
            Self::QuerySlots(query) => query.command.len() + 2 * query.slots.len(),
            Self::SlotAnswers(answers) => 4 * answers.counts.len(),
            Self::Sweep(ShardSweep { slots, .. }) | Self::Swept(SweptSlots { slots, .. }) => {
                slots.len()
            }
            _ => 0,
        };
        let words = FIRST_SEGMENT_WORDS + (list_bytes / 8) as u32;
        let mut message = Builder::new(HeapAllocator::new().first_segment_words(words));
        let mut root = message.init_root::<wire::Builder<'_>>();
        match self {
            Self::EndRestore(id) => root.set_end_restore(*id),
            Self::RestoreEnded(is_full) => root.set_restore_ended(*is_full),
            Self::RenewLocks(id) => root.set_renew_locks(id),
            Self::LocksRenewed => root.set_locks_renewed(()),
            Self::RenewRequest(id) => root.set_renew_request(*id),
            Self::RequestRenewed(is_renewed) => root.set_request_renewed(*is_renewed),
            Self::CancelRequest(id) => root.set_cancel_request(*id),
            Self::EndResubscription(era) => root.set_end_resubscription(era.0),
            Self::ResubscriptionEnded(was_listed) => root.set_resubscription_ended(*was_listed),
            Self::Code(message) => message.write(root.init_code()),
            Self::Sweep(sweep) => sweep.write(root.init_sweep()),
            Self::CacheReport(report) => report.write(root.init_cache_report()),
            Self::LostSlots(lost) => lost.write(root.init_lost_slots()),
            Self::CheckReadOnly { changed_at, marks, absent } => {
                let mut check = root.init_check_read_only();
                check.set_changed_at(*changed_at);
                check.set_marks(*marks);
                write_nodes(absent, check.init_absent(absent.len() as u32));
            }
            Self::PopHolders(nodes) => {
                write_nodes(nodes, root.init_pop_holders(nodes.len() as u32));
            }
            Self::Quiesce(nodes) => write_nodes(nodes, root.init_quiesce(nodes.len() as u32)),
            Self::Quiesced(has_ended) => root.set_quiesced(*has_ended),
            Self::PauseClients { timeout, includes_reads } => {
                let mut pause = root.init_pause_clients();
                pause.set_timeout_millis(timeout.as_millis() as u32);
                pause.set_includes_reads(*includes_reads);
            }
            Self::RestartPause { timeout, held_until } => {
                let mut restart = root.init_restart_pause();
                restart.set_timeout_millis(timeout.as_millis() as u32);
                restart.set_held_until(held_until.0);
            }
            Self::UnpauseClients => root.set_unpause_clients(()),
            Self::MarkedSlots(Some(slots)) => root.set_marked_slots(slots),
            Self::MarkedSlots(None) => root.set_not_read_only(()),
            Self::MissedMessages { channels, age } => {
                let mut missed = root.init_missed_messages();
                missed.set_age_micros(age.as_micros() as u64);
                channel_name::write(channels, missed.init_channels(channels.len() as u32));
            }
            Self::MissedEvents(age) => root.set_missed_events(age.as_micros() as u64),
            Self::Swept(swept) => swept.write(root.init_swept()),
            Self::WatchedKeys(keys) => keys.write(root.init_watched_keys()),
            Self::KillScripts { functions } => root.set_kill_scripts(*functions),
            Self::ScriptsKilled(has_killed) => root.set_scripts_killed(*has_killed),
            Self::QuerySlots(query) => query.write(root.init_query_slots()),
            Self::SlotAnswers(answers) => answers.write(root.init_slot_answers()),
            Self::KeysUsed(database, keys) => {
                let mut used = root.init_keys_used();
                used.set_database(database.number());
                let mut list = used.init_keys(keys.len() as u32);
                (0..).zip(keys).for_each(|(at, key)| list.set(at, key));
            }
            Self::KeyReady(key) => root.set_key_ready(key),
            Self::SlotsNotLed(slots) => {
                write_slots(slots, root.init_slots_not_led(slots.len() as u32));
            }
            Self::PermitRequest(request) => request.write(root.init_permit_request()),
            Self::PermitGrant(grant) => grant.write(root.init_permit_grant()),
            Self::Transfer(transfer) => transfer.write(root.init_transfer()),
            Self::CommitStep(attempt, step) => step.write(attempt, root.init_commit_step()),
        }
        [TAG, &serialize::write_message_to_words(&message)].concat()
    }

    /// `None` if the message is malformed or unknown.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let message = open(bytes)?;
        Some(match message.get_root::<wire::Reader<'_>>().ok()?.which().ok()? {
            wire::EndRestore(id) => Self::EndRestore(id),
            wire::RestoreEnded(is_full) => Self::RestoreEnded(is_full),
            wire::RenewLocks(id) => Self::RenewLocks(id.ok()?.try_into().ok()?),
            wire::LocksRenewed(()) => Self::LocksRenewed,
            wire::RenewRequest(id) => Self::RenewRequest(id),
            wire::RequestRenewed(is_renewed) => Self::RequestRenewed(is_renewed),
            wire::CancelRequest(id) => Self::CancelRequest(id),
            wire::EndResubscription(era) => Self::EndResubscription(Era(era)),
            wire::ResubscriptionEnded(was_listed) => Self::ResubscriptionEnded(was_listed),
            wire::Code(it) => Self::Code(CodeMessage::read(it.ok()?)?),
            wire::Sweep(it) => Self::Sweep(ShardSweep::read(it.ok()?)?),
            wire::CacheReport(it) => Self::CacheReport(CacheReport::read(it.ok()?)?.into()),
            wire::LostSlots(it) => Self::LostSlots(LostSlots::read(it.ok()?)?),
            wire::CheckReadOnly(it) => Self::CheckReadOnly {
                changed_at: it.get_changed_at(),
                marks: it.get_marks(),
                absent: read_nodes(it.get_absent().ok()?),
            },
            wire::PopHolders(nodes) => Self::PopHolders(read_nodes(nodes.ok()?)),
            wire::Quiesce(nodes) => Self::Quiesce(read_nodes(nodes.ok()?)),
            wire::Quiesced(has_ended) => Self::Quiesced(has_ended),
            wire::PauseClients(it) => Self::PauseClients {
                timeout: Duration::from_millis(it.get_timeout_millis().into()),
                includes_reads: it.get_includes_reads(),
            },
            wire::RestartPause(it) => Self::RestartPause {
                timeout: Duration::from_millis(it.get_timeout_millis().into()),
                held_until: Moment(it.get_held_until()),
            },
            wire::UnpauseClients(()) => Self::UnpauseClients,
            wire::MarkedSlots(slots) => Self::MarkedSlots(Some(slots.ok()?.to_vec())),
            wire::NotReadOnly(()) => Self::MarkedSlots(None),
            wire::MissedMessages(it) => Self::MissedMessages {
                channels: channel_name::read(it.get_channels().ok()?)?,
                age: Duration::from_micros(it.get_age_micros()),
            },
            wire::MissedEvents(micros) => Self::MissedEvents(Duration::from_micros(micros)),
            wire::Swept(it) => Self::Swept(SweptSlots::read(it.ok()?)?),
            wire::WatchedKeys(it) => Self::WatchedKeys(WatchedKeys::read(it.ok()?)?),
            wire::KillScripts(functions) => Self::KillScripts { functions },
            wire::ScriptsKilled(has_killed) => Self::ScriptsKilled(has_killed),
            wire::QuerySlots(it) => Self::QuerySlots(SlotQuery::read(it.ok()?)?),
            wire::SlotAnswers(it) => Self::SlotAnswers(SlotAnswers::read(it.ok()?)?),
            wire::KeysUsed(used) => {
                let used = used.ok()?;
                let keys = used.get_keys().ok()?.iter().map(|it| Some(it.ok()?.to_vec()));
                Self::KeysUsed(Database::new(used.get_database())?, keys.collect::<Option<_>>()?)
            }
            wire::KeyReady(key) => Self::KeyReady(key.ok()?.to_vec()),
            wire::SlotsNotLed(slots) => Self::SlotsNotLed(read_slots(slots.ok()?)?),
            wire::PermitRequest(it) => Self::PermitRequest(PermitRequest::read(it.ok()?)?),
            wire::PermitGrant(it) => Self::PermitGrant(PermitGrant::read(it.ok()?)?),
            wire::Transfer(it) => Self::Transfer(Transfer::read(it.ok()?)?),
            wire::CommitStep(it) => {
                let (attempt, step) = CommitStep::read(it.ok()?)?;
                Self::CommitStep(attempt, step)
            }
            wire::Replace(_)
            | wire::Replaced(_)
            | wire::SubmitInSequence(_)
            | wire::CheckBlockedClients(_)
            | wire::BlockedClients(_) => return None,
        })
    }
}

fn open(bytes: &[u8]) -> Option<Reader<BufferSegments<&[u8]>>> {
    let options = *ReaderOptions::new().traversal_limit_in_words(Some(bytes.len()));
    serialize::read_message_from_flat_slice(&mut bytes.strip_prefix(TAG)?, options).ok()
}

/// `part`, which a reader has lent for less than the lifetime of the `body` that holds it.
fn borrow_from<'a>(body: &'a [u8], part: &[u8]) -> Option<&'a [u8]> {
    if part.is_empty() {
        return Some(&[]);
    }
    body.get(part.as_ptr().addr().checked_sub(body.as_ptr().addr())?..)?.get(..part.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{NodeId, Term, Version};

    #[test]
    fn each_message_decodes_to_what_was_encoded_and_only_as_a_whole() {
        let permit = Permit::new(Slot::new(7).unwrap(), Version { term: Term(3), seq: 4 }, 5);
        let list =
            std::sync::Arc::new(cache::ActiveList { number: 3, nodes: [(NodeId(1), 2)].into() });
        let ballot = |round| cache::Ballot { round, proposer: NodeId(u128::MAX) };
        let channel =
            |is_prefix| ChannelName { name: vec![1], is_prefix, is_shard_channel: !is_prefix };
        let (channels, age) = (vec![channel(true), channel(false)], Duration::from_micros(9));
        for message in [
            ShardMessage::CommitStep([1; 26], CommitStep::KeepLocks(channels.clone())),
            ShardMessage::CommitStep([1; 26], CommitStep::ReleaseUnconfirmed),
            ShardMessage::MissedMessages { channels, age },
            ShardMessage::MissedEvents(age),
            ShardMessage::PauseClients { timeout: Duration::from_millis(3), includes_reads: true },
            ShardMessage::RestartPause { timeout: Duration::from_millis(3), held_until: Moment(4) },
            ShardMessage::UnpauseClients,
            ShardMessage::CommitStep(
                [1; 26],
                CommitStep::WritePage(ValuePage {
                    step_count: 2,
                    database: Database::new(3).unwrap(),
                    key: vec![4],
                    value_bytes: 5,
                    offset: 6,
                    records: vec![7],
                }),
            ),
            ShardMessage::CacheReport(Box::default()),
            ShardMessage::CacheReport(Box::new(CacheReport {
                from: NodeId(1),
                number: 3,
                list: Some(list.clone()),
                promised: ballot(5),
                accepted: Some((ballot(4), list)),
                suspects: vec![NodeId(6)],
                resigns: true,
                members_digest: 7,
                shared_lease: Duration::from_micros(8),
            })),
            ShardMessage::LostSlots(LostSlots { list_number: 3, slots: vec![permit.slot] }),
            ShardMessage::PermitRequest(PermitRequest {
                epoch: 1,
                renewal: Some(Moment(2)),
                ends: false,
                wanted: vec![permit.slot],
                returned: vec![permit],
            }),
            ShardMessage::PermitGrant(PermitGrant {
                epoch: 1,
                renewal: None,
                ends: true,
                issued: vec![permit; 2],
                revoked: vec![permit],
            }),
            ShardMessage::CheckReadOnly {
                changed_at: u64::MAX,
                marks: true,
                absent: vec![NodeId(7)],
            },
            ShardMessage::PopHolders(vec![NodeId(1), NodeId(u128::MAX)]),
            ShardMessage::MarkedSlots(Some(vec![1, 2])),
            ShardMessage::MarkedSlots(None),
            ShardMessage::Quiesce(vec![NodeId(1), NodeId(u128::MAX)]),
            ShardMessage::Quiesced(true),
            ShardMessage::EndRestore(u64::MAX),
            ShardMessage::RestoreEnded(true),
            ShardMessage::KeysUsed(Database::FIRST, vec![b"key".into(), Vec::new()]),
            ShardMessage::RenewLocks([7; 26]),
            ShardMessage::LocksRenewed,
            ShardMessage::QuerySlots(SlotQuery::new(
                Question::Wait { waited_micros: 5 },
                Database::FIRST,
                Slot::all().take(3).collect(),
                b"command".into(),
            )),
            ShardMessage::SlotAnswers(SlotAnswers {
                counts: vec![None, Some(7)],
                replies: vec![Vec::new(), b"reply".into()],
                versions: vec![0, 9],
            }),
            ShardMessage::KeyReady(b"key".into()),
            ShardMessage::SlotsNotLed(Slot::all().take(3).collect()),
            ShardMessage::RenewRequest(u64::MAX),
            ShardMessage::RequestRenewed(true),
            ShardMessage::Sweep(ShardSweep {
                read: shard_sweep::SweepRead::Keys(b"*".into()),
                database: Database::FIRST,
                slots: vec![1, 2],
            }),
            ShardMessage::Swept(SweptSlots {
                slots: vec![1, 2],
                key_count: 3,
                matches: vec![(permit.slot, b"keys".into())],
                is_partial: true,
            }),
            ShardMessage::CancelRequest(u64::MAX),
            ShardMessage::WatchedKeys(WatchedKeys {
                era: Era(2),
                last: permit.version,
                records: vec![((Database::FIRST, 6), u64::MAX)],
            }),
            ShardMessage::KillScripts { functions: true },
            ShardMessage::ScriptsKilled(true),
        ] {
            let bytes = message.encode();
            assert!((0..bytes.len()).all(|end| ShardMessage::decode(&bytes[..end]).is_none()));
            assert_eq!(ShardMessage::decode(&bytes), Some(message));
        }
    }
}
