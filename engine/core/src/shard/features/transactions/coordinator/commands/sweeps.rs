//! Runs a command on all slots, such as KEYS, as part of an attempt.

use super::{Call, Outcome};
use crate::shard::features::keyspace::sweep::{Sweep, SweepKind};
use crate::shard::protocol::error_reply;
use crate::shard::protocol::failure::into_reply;
use crate::shard::protocol::step::RunMode;

/// A script that has called SCAN this often is likely to scan all keys while it holds locks. Its
/// further pages have at least [`LONG_SCAN_PAGE_KEYS`] keys, since COUNT is only a hint.
const LONG_SCAN_CALLS_MIN: usize = 32;
const LONG_SCAN_PAGE_KEYS: usize = 250;

impl Call<'_> {
    /// Runs a command on all slots. A script numbers such calls.
    pub(in super::super) async fn sweep(
        &mut self,
        sweep: piccolo_command::Sweep,
        number: usize,
    ) -> Outcome {
        let mut kind = match self.coordinator.sweeps.kind(sweep, &self.args) {
            Ok(kind) => kind,
            Err(text) => return Ok(error_reply(text)),
        };
        match &mut kind {
            SweepKind::Scan(scan) if number > LONG_SCAN_CALLS_MIN => {
                scan.keys_wanted = scan.keys_wanted.max(LONG_SCAN_PAGE_KEYS);
            }
            SweepKind::RandomKey { seed } => {
                *seed ^= self.coordinator.hasher.hash(&number.to_le_bytes());
            }
            _ => {}
        }
        let sweep = Sweep::new(kind, &self.coordinator.locator, self.database, None);
        let mode = if sweep.writes() { RunMode::Keep } else { RunMode::Unlocked };
        self.run_task(sweep.into_task(), mode).await.map(into_reply)
    }
}
