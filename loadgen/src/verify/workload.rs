//! The interface between the event loop of `verify` and a checker.

use std::net::SocketAddr;

use piccolo_resp::client::ServerError;

use super::findings::Findings;
use crate::protocol::Answer;

/// A request in flight.
#[derive(Clone, Copy, Debug)]
pub(super) struct InFlight<K> {
    /// The key's index among this worker's keys.
    pub(super) key: usize,
    pub(super) kind: K,
    /// Monotonic time, in nanoseconds.
    pub(super) sent_at: u64,
}

/// Chooses the requests of one worker, and checks their answers. It does no I/O.
pub(super) trait Workload {
    /// What the check of an answer needs to know about its request.
    type Kind: Copy + std::fmt::Debug;

    /// The answer to a request whose connection was never established.
    const ANSWER_IF_UNSENT: Answer<'static>;

    /// The name by which requests on `key` are routed.
    fn key_name(&self, key: usize) -> &[u8];

    /// Chooses the next request of `client` on `key`.
    fn begin(&mut self, key: usize, client: usize) -> Self::Kind;

    /// Checks and counts an answer that `client` received from `address`.
    fn check_and_count_answer(
        &mut self,
        request: &InFlight<Self::Kind>,
        client: usize,
        address: SocketAddr,
        answer: Answer<'_>,
    );

    /// Starts the final read-back: all later requests are reads.
    fn start_read_back(&mut self);

    /// Whether a key that returned `value` in the read-back has more to read.
    fn has_more_to_read(_value: &[u8]) -> bool {
        false
    }

    fn findings(&mut self) -> &mut Findings;

    /// Makes the checks that need the whole run.
    fn finish(self) -> Findings;
}

/// A workload whose requests the protocol `P` can carry.
pub(super) trait Encode<P>: Workload {
    /// Appends a request that [`Workload::begin`] chose; again after each redirect.
    fn encode(&mut self, request: &InFlight<Self::Kind>, protocol: &mut P, out: &mut Vec<u8>);
}

/// Whether the answer is a node's `UNKNOWN`, as opposed to any other cause of an unknown outcome.
pub(super) fn is_unknown_reply(answer: Answer<'_>) -> bool {
    matches!(answer, Answer::Unknown(text) if ServerError::of(text) == ServerError::OutcomeUnknown)
}
