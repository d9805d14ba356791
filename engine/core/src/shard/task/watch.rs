//! WATCH: fetches from each key's leader a token for the key's current state.

use piccolo_resp::{Reply, value};
use piccolo_schema::ids::Version;
use piccolo_schema::link::RequestKind;

use super::slot_request::{SlotRequest, command, is_error};
use super::transaction::Watched;

/// The requests for the current versions of `keys`.
pub(super) fn version_requests(keys: &[Watched]) -> Vec<SlotRequest<'static>> {
    let request = |(part, watched): (usize, &Watched)| SlotRequest {
        part: part as u32,
        slot: watched.slot(),
        database: watched.database,
        kind: RequestKind::Sweep,
        write: false,
        body: command(&[b"VERSION", &watched.key]).into(),
    };
    keys.iter().enumerate().map(request).collect()
}

/// A running WATCH.
#[derive(Debug)]
pub(crate) struct Watch {
    pub(crate) keys: Vec<Watched>,
    is_sent: bool,
    outstanding: usize,
    pub(crate) error: Option<Vec<u8>>,
}

impl Watch {
    pub(crate) fn new(keys: Vec<Watched>) -> Self {
        Self { outstanding: keys.len(), keys, is_sent: false, error: None }
    }

    pub(super) fn poll(&mut self) -> Vec<SlotRequest<'static>> {
        if std::mem::replace(&mut self.is_sent, true) {
            return Vec::new();
        }
        version_requests(&self.keys)
    }

    pub(super) fn on_answer(&mut self, part: u32, answer: &[u8]) {
        self.outstanding -= 1;
        if is_error(answer) {
            self.error = Some(answer.to_vec());
        } else if let Some(version) = value::integer(answer) {
            self.keys[part as usize].version = Version::unpacked(version as u64);
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.outstanding == 0
    }

    pub(super) fn write(&self, reply: &mut Reply<'_>) {
        match &self.error {
            Some(error) => reply.raw(error),
            None => reply.ok(),
        }
    }
}
