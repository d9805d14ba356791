//! Dispatches the messages with which replicas compare their entries, and reserve memory.

use piccolo_ring::group::Lane;
use piccolo_schema::comparison::Comparison;
use piccolo_schema::ids::NodeId;
use piccolo_schema::slot_message::SlotMessage;
use piccolo_wal::position::SlotPosition;

use super::{Maintenance, scrub};
use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;

impl Maintenance {
    /// Handles the comparison that was `decoded` from `message`, and sends the answer, if any.
    #[cold]
    pub(super) fn on_comparison(
        &mut self,
        slots: &mut Replicas,
        env: &mut ShardEnv,
        from: NodeId,
        message: &SlotMessage,
        decoded: Option<(u64, Comparison)>,
    ) {
        let Some((id, comparison)) = decoded else { return };
        let SlotMessage { slot, era, term, .. } = *message;
        let answer = match comparison {
            Comparison::BaseQuery | Comparison::RangeQuery(..) | Comparison::Expected(_) => {
                slots.answer_diff_sender(env, slot, (from, id), comparison)
            }
            Comparison::ChecksumQuery(last, cursor) => {
                scrub::answer_query(slots, env, slot, SlotPosition { era, last }, cursor)
            }
            Comparison::Base(_) | Comparison::Range(..) | Comparison::Refused => {
                return self.migrations.snapshots.on_answer(
                    slots,
                    env,
                    slot,
                    (from, id),
                    comparison,
                );
            }
            Comparison::Checksum(checksum) => {
                return self.scrub.on_checksum(slots, env, slot, (from, id), checksum);
            }
            Comparison::ScrubRequest => return slots.unverified.insert(slot),
            Comparison::Damaged => return slots.mark_damaged(&mut env.context, slot),
            Comparison::RoomRequest(request) => {
                Some(Comparison::RoomAnswer(slots.answer_room_request(&env.context, slot, request)))
            }
            Comparison::RoomAnswer(answer) => {
                return slots.on_room_answer(&env.context, slot, from, answer);
            }
        };
        if let Some(answer) = answer {
            let is_long = matches!(answer, Comparison::Range(..));
            let lane = if is_long { Lane::Bulk } else { Lane::Ordinary };
            env.peers.send(from, lane, SlotMessage { slot, era, term, body: answer.encode(id) });
        }
    }
}
