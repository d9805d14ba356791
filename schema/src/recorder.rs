//! What `piccolo backup --follow` reports to the leader of slot 0, for the cluster's metrics.

use std::ops::Range;

use capnp::message::{Builder, ReaderOptions};
use capnp::serialize;

use crate::peer_capnp::recorder_report;
use crate::time::UnixMillis;

/// Accompanies the time of the last stored changes, and may be repeated.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RecorderReport {
    /// The times since the last report that cannot be restored. A recorder's first gap starts at 0.
    pub gaps: Vec<Range<UnixMillis>>,
}

impl RecorderReport {
    /// The request's payload.
    pub fn encode(&self) -> Vec<u8> {
        let mut message = Builder::new_default();
        let root = message.init_root::<recorder_report::Builder<'_>>();
        let mut times = root.init_gaps(2 * self.gaps.len() as u32);
        for (at, time) in (0..).zip(self.gaps.iter().flat_map(|it| [it.start, it.end])) {
            times.set(at, time.0);
        }
        serialize::write_message_to_words(&message)
    }

    /// `None` if the payload is empty or malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let options = *ReaderOptions::new().traversal_limit_in_words(Some(bytes.len()));
        let message = serialize::read_message(bytes, options).ok()?;
        let times = message.get_root::<recorder_report::Reader<'_>>().ok()?.get_gaps().ok()?;
        let gap = |at: u32| UnixMillis(times.get(2 * at))..UnixMillis(times.get(2 * at + 1));
        Some(Self { gaps: (0..times.len() / 2).map(gap).collect() })
    }
}
