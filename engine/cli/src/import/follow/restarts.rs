//! Notices that a server of the source has restarted. It may then be empty or have old keys, so its
//! snapshot must not replace the target's copy, which may be the only one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

/// For each server, the `run_id` of the process whose writes were last followed. Clones share it.
#[derive(Clone, Default)]
pub(super) struct RunIds(Arc<Mutex<BTreeMap<String, String>>>);

impl RunIds {
    /// Records that a process is followed, unless it has restarted and needs a full resync. Returns
    /// whether it is recorded. A partial resync proves that a restart has lost nothing.
    pub(super) fn accept(&self, server: &str, run_id: &str, is_full_resync: bool) -> bool {
        let mut by_server = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if is_full_resync && by_server.get(server).is_some_and(|known| known != run_id) {
            return false;
        }
        by_server.insert(server.into(), run_id.into());
        true
    }
}
