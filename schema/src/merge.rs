//! The requests of a restore into a cluster that has keys. Each goes to the leader of one slot, as
//! the last argument of `PICCOLO.RESTORE`, and may be repeated.

use capnp::message::{Builder, ReaderOptions};
use capnp::serialize;

use crate::peer_capnp::merge_request;

/// The reply to [`MergeStep::Apply`] while staged keys remain.
pub const PENDING: &[u8] = b"+PENDING\r\n";

/// The first byte, with which no other request of a backup or a restore starts.
const TAG: u8 = b'M';

/// A request of a merge.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MergeRequest {
    /// The random id of the restore.
    pub id: u64,
    /// What to do.
    pub step: MergeStep,
}

/// What a [`MergeRequest`] asks for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MergeStep {
    /// Applies a part of the slot's records to staging tables, which clients cannot see.
    Stage {
        /// The position of the part in the slot's records.
        offset: u64,
        /// The part, which may start and end inside a record.
        records: Vec<u8>,
    },
    /// Moves the next staged keys into the slot.
    Apply {
        /// The length of all parts together.
        length: u64,
        /// Whether a staged key overwrites an existing one.
        replaces: bool,
    },
    /// Asks whether the slot is complete, and makes it durable.
    Check,
    /// Asks how many keys were added, replaced, kept, and found expired.
    Count,
    /// Drops the staging tables.
    Abort,
}

impl MergeRequest {
    /// A request with these fields.
    pub const fn new(id: u64, step: MergeStep) -> Self {
        Self { id, step }
    }

    /// Whether `bytes` start like such a request.
    pub fn has_tag(bytes: &[u8]) -> bool {
        bytes.first() == Some(&TAG)
    }

    /// The command's last argument.
    pub fn encode(&self) -> Vec<u8> {
        let mut message = Builder::new_default();
        let mut root = message.init_root::<merge_request::Builder<'_>>();
        root.set_id(self.id);
        match self.step {
            MergeStep::Stage { offset, ref records } => {
                let mut stage = root.init_stage();
                stage.set_offset(offset);
                stage.set_records(records);
            }
            MergeStep::Apply { length, replaces } => {
                let mut apply = root.init_apply();
                apply.set_length(length);
                apply.set_replaces(replaces);
            }
            MergeStep::Check => root.set_check(()),
            MergeStep::Count => root.set_count(()),
            MergeStep::Abort => root.set_abort(()),
        }
        [vec![TAG], serialize::write_message_to_words(&message)].concat()
    }

    /// `None` if the request is malformed or unknown.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let options = *ReaderOptions::new().traversal_limit_in_words(Some(bytes.len()));
        let message = serialize::read_message(bytes.strip_prefix(&[TAG])?, options).ok()?;
        let root = message.get_root::<merge_request::Reader<'_>>().ok()?;
        let step = match root.which().ok()? {
            merge_request::Stage(it) => {
                MergeStep::Stage { offset: it.get_offset(), records: it.get_records().ok()?.into() }
            }
            merge_request::Apply(it) => {
                MergeStep::Apply { length: it.get_length(), replaces: it.get_replaces() }
            }
            merge_request::Check(()) => MergeStep::Check,
            merge_request::Count(()) => MergeStep::Count,
            merge_request::Abort(()) => MergeStep::Abort,
        };
        Some(Self::new(root.get_id(), step))
    }
}
