//! INFO with its keyspace section: which slots are counted, and which nodes are queried.

use std::collections::BTreeMap;

use piccolo_resp::Args;
use piccolo_schema::features::KEY_COUNTS;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_store::slot_set::SlotSet;

use super::dispatch::ServerCall;
use crate::shard::clients::session::ListenerKind;
use crate::shard::slots::routes::Destination;
use crate::shard::task::{KeyspaceInfo, Task};

impl ServerCall<'_> {
    /// Begins the reply to INFO. Returns false if it has to wait for earlier commands.
    pub(super) fn info_with_keyspace(&mut self, args: &Args<'_>) -> bool {
        let Some(session) = self.clients.connections.session(self.connection_id) else {
            return true;
        };
        if !session.pause_until_answered() {
            return false;
        }
        let listener_kind = session.listener_kind;
        let info = self.keyspace_info(args, listener_kind);
        self.begin_task(|| Task::KeyspaceInfo(info))
    }

    /// Counts the keys that DBSIZE counts at this port, but waits for no node known to be down.
    pub(super) fn keyspace_info(
        &self,
        args: &Args<'_>,
        listener_kind: ListenerKind,
    ) -> KeyspaceInfo {
        let context = &self.env.context;
        let peers_count = context.members.features & KEY_COUNTS != 0;
        let (mut groups, mut uncounted) = (BTreeMap::<NodeId, SlotSet>::new(), 0);
        for slot in Slot::all() {
            let leader = match self.slots.destination(context, slot, 0) {
                Destination::Here | Destination::Sibling(_) => Some(context.me),
                _ if listener_kind == ListenerKind::Cluster => continue,
                Destination::Peer(node, _) => Some(node)
                    .filter(|node| peers_count && !self.env.peers.silence.is_silent(*node)),
                Destination::Nowhere => None,
            };
            match leader {
                Some(node) => groups.entry(node).or_default().insert(slot),
                None => uncounted += 1,
            }
        }
        KeyspaceInfo::new(
            self.info_text(args, listener_kind),
            groups.into_values().collect(),
            uncounted,
        )
    }
}
