//! Scans of native clients.

use piccolo_schema::kv::Scan;

use super::answer::AnswerKind;
use super::state::PendingFormat;
use crate::shard::clients::Clients;
use crate::shard::clients::dispatch::sweeps::scan_page;
use crate::shard::context::Context;
use crate::shard::task;
use crate::shard::task::Task;
use crate::shard::transport::ConnectionId;

/// Default and maximum for the approximate number of keys in a page.
const PAGE_KEYS: (usize, usize) = (100, 10_000);

impl Clients {
    /// Starts a scan. Returns false if it must wait.
    pub(super) fn start_scan(
        &mut self,
        context: &mut Context,
        connection_id: ConnectionId,
        id: u64,
        scan: &Scan<'_>,
    ) -> bool {
        let count = if scan.count == 0 { PAGE_KEYS.0 } else { scan.count as usize };
        let pattern =
            if scan.pattern.is_empty() { glob_of(scan.prefix) } else { scan.pattern.to_vec() };
        let filter = if pattern.is_empty() { vec![] } else { vec![b"MATCH".to_vec(), pattern] };
        let kind = scan_page(context, scan.cursor, count.min(PAGE_KEYS.1), filter);
        let Some(session) = self.connections.session(connection_id) else { return false };
        session.last_command = "scan";
        let sweep = task::Sweep::new(kind, session.database, None);
        let begun = self.begin_task(context, connection_id, || Task::Sweep(sweep));
        if begun {
            self.push_pending_native(connection_id, id, PendingFormat::Answer(AnswerKind::Page));
        }
        begun
    }
}

/// The glob pattern for all keys that start with `prefix`; empty if the prefix is empty.
fn glob_of(prefix: &[u8]) -> Vec<u8> {
    let mut pattern = Vec::with_capacity(prefix.len() + 1);
    for byte in prefix {
        if b"*?[]\\^-".contains(byte) {
            pattern.push(b'\\');
        }
        pattern.push(*byte);
    }
    if !prefix.is_empty() {
        pattern.push(b'*');
    }
    pattern
}

#[cfg(test)]
mod tests {
    use piccolo_command::glob;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_prefix_pattern_matches_exactly_the_keys_with_that_prefix(
            prefix in prop::collection::vec(prop::sample::select(&b"*?[]\\^-ab"[..]), 1..8),
            text in prop::collection::vec(prop::sample::select(&b"*?[]\\^-ab"[..]), 0..12),
        ) {
            let pattern = glob_of(&prefix);
            prop_assert_eq!(glob::matches(&pattern, &text), text.starts_with(&prefix));
            let longer = [&prefix[..], &text].concat();
            prop_assert!(glob::matches(&pattern, &longer));
        }
    }
}
