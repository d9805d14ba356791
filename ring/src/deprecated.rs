//! Aliases for the public items of releases 0.1.0 and 0.2.0 that have been renamed.
//!
//! Each module below is re-exported by the module of the same path, so that old imports resolve.

use std::collections::BTreeSet;

use piccolo_schema::ids::{Era, NodeId, Term, Version};
use piccolo_schema::slot_message::{Records, SlotMessage};

use crate::group::{Cursor, Effect, Group, LeaseGrants};
use crate::placement::Placement;

pub(crate) mod group {
    piccolo_schema::aliases! { use crate::group::LeaseGrants as Support; }
}

impl Group {
    piccolo_schema::aliases! {
        fn stand(&mut self, grants: &dyn LeaseGrants, out: &mut Vec<Effect>) = Self::campaign;
        fn is_free(&self, grants: &dyn LeaseGrants, out: &mut Vec<Effect>) -> bool =
            Self::try_withdraw_grant;
        fn give_up(&mut self, held: Version, out: &mut Vec<Effect>) = Self::discard_entries;
        fn resume(&mut self, grants: &dyn LeaseGrants, out: &mut Vec<Effect>) = Self::tick;
        fn touch(&self) -> u64 = Self::prefetch;
        fn holds(&self) -> bool = Self::should_hold_commands;
        fn report_to(&mut self, leader: NodeId, grants: &dyn LeaseGrants, out: &mut Vec<Effect>) =
            Self::report_position_to;
        fn revive(&mut self, highest_seen: (Era, Term), out: &mut Vec<Effect>) =
            Self::start_new_era;
        fn answer_unheld(
            me: NodeId,
            from: NodeId,
            message: &SlotMessage,
            dropped_at: Option<(Era, Term)>,
        ) -> Result<Self, Option<Box<Effect>>> = Self::handle_without_replica;
        fn lacking(&self) -> impl Iterator<Item = NodeId> + '_ = Self::followers_needing_snapshot;
        fn break_off(&mut self, node: NodeId) = Self::abort_snapshot;
        fn send_piece(
            &mut self,
            node: NodeId,
            records: Records,
            next: Option<Cursor>,
            out: &mut Vec<Effect>,
        ) = Self::send_snapshot_chunk;
        fn copies(&self, is_reachable: &dyn Fn(NodeId) -> bool) -> usize = Self::reachable_replicas;
        fn go_on_without(
            &mut self,
            is_silent: &dyn Fn(NodeId) -> bool,
            out: &mut Vec<Effect>,
        ) -> bool = Self::continue_without;
        fn call_off(&mut self, out: &mut Vec<Effect>) -> bool = Self::abort_transfer;
    }
}

impl Placement {
    piccolo_schema::aliases! {
        #[must_use]
        fn sparing(&self, avoided: &BTreeSet<NodeId>) -> Self = Self::avoiding_leaders;
        fn copies_moved(&self, to: &Self) -> usize = Self::replicas_moved;
    }
}
