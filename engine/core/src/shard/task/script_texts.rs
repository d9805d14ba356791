//! Stores and looks up script texts. They are keys in a database of their own, so they are
//! replicated, migrated and written to the WAL like other keys.

use std::sync::Arc;

use piccolo_command::ReplyErrorKind;
use piccolo_command::script::cache::ScriptSha;
use piccolo_resp::{Reply, value};
use piccolo_schema::database::Database;
use piccolo_schema::link::RequestKind;

use super::slot_request::{SlotRequest, encode_command};

/// An operation on script texts.
#[derive(Debug)]
pub(crate) enum ScriptSourceOperation {
    /// SCRIPT LOAD: stores this text in the cluster under its SHA-1.
    Load(ScriptSha, Arc<[u8]>),
    /// SCRIPT EXISTS: whether each script is known, and the name to look up if that is undecided.
    Exists(Vec<(bool, Option<ScriptSha>)>),
    /// Fetches a text for a waiting EVALSHA. There is no reply.
    Fetch(ScriptSha, Option<Arc<[u8]>>),
}

impl ScriptSourceOperation {
    /// Writes the client's reply: the SHA-1 for `Load`, 1 or 0 per script for `Exists`, else none.
    pub(crate) fn write(&self, reply: &mut Reply<'_>) {
        match self {
            Self::Load(name, _) => reply.bulk(&name.0),
            Self::Exists(all) => {
                reply.array(all.len());
                for (is_known, _) in all {
                    reply.integer((*is_known).into());
                }
            }
            Self::Fetch(..) => {}
        }
    }

    /// The SETNX, GET or EXISTS requests to the slots that store the script texts.
    fn requests(&self) -> Vec<SlotRequest<'static>> {
        let request = |task_part_id, words: &[&[u8]]| {
            let (database, is_write) = (Database::SCRIPTS, matches!(self, Self::Load(..)));
            let (slot, body) = (database.home(words[1]), encode_command(words).into());
            SlotRequest { task_part_id, slot, database, kind: RequestKind::Command, is_write, body }
        };
        match self {
            Self::Load(name, text) => vec![request(0, &[b"SETNX", &name.0, text])],
            Self::Fetch(name, _) => vec![request(0, &[b"GET", &name.0])],
            Self::Exists(all) => (0..)
                .zip(all)
                .filter_map(|(part, (_, name))| Some(request(part, &[b"EXISTS", &(*name)?.0])))
                .collect(),
        }
    }
}

/// A running operation on script texts.
#[derive(Debug)]
pub(crate) struct ScriptSourceTask {
    pub(crate) operation: ScriptSourceOperation,
    /// Number of outstanding answers; `None` before the requests are sent.
    outstanding_answer_count: Option<usize>,
    /// The requests were already repeated once after an unknown outcome.
    is_retried: bool,
    /// The error reply with which a slot has failed a SCRIPT LOAD.
    error: Option<Vec<u8>>,
}

impl ScriptSourceTask {
    pub(crate) fn new(operation: ScriptSourceOperation) -> Self {
        Self { operation, outstanding_answer_count: None, is_retried: false, error: None }
    }

    pub(super) fn poll(&mut self) -> Vec<SlotRequest<'static>> {
        let requests = if self.outstanding_answer_count.is_none() {
            self.operation.requests()
        } else {
            Vec::new()
        };
        self.outstanding_answer_count.get_or_insert(requests.len());
        requests
    }

    /// Records an answer. A text whose lookup fails counts as unknown: clients then send it again.
    /// A load ignores OOM and disk errors, and is retried once after an unknown outcome.
    pub(super) fn on_answer(&mut self, part: u32, answer: &[u8]) {
        self.outstanding_answer_count =
            self.outstanding_answer_count.map(|outstanding| outstanding - 1);
        match (&mut self.operation, ReplyErrorKind::of(answer)) {
            (ScriptSourceOperation::Exists(all), _) => {
                all[part as usize].0 = value::integer(answer) == Some(1);
            }
            (ScriptSourceOperation::Fetch(_, text), _) => {
                *text = value::bulk(answer).map(Arc::from);
            }
            // This node has cached the script, and a full store must not prevent a lock's release.
            (_, None | Some(ReplyErrorKind::OutOfMemory | ReplyErrorKind::Disk)) => {}
            (_, Some(ReplyErrorKind::OutcomeUnknown)) if !self.is_retried => {
                (self.outstanding_answer_count, self.is_retried) = (None, true);
            }
            _ => self.error = Some(answer.to_vec()),
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.outstanding_answer_count == Some(0)
    }

    /// Writes the client's reply: the error if there was one, else the operation's result.
    pub(super) fn write(&self, reply: &mut Reply<'_>) {
        match &self.error {
            Some(error) => reply.raw(error),
            None => self.operation.write(reply),
        }
    }
}
