//! `PICCOLO.BACKUP CUT request`: a node sends `Hold`, `Cut` and `Release` in place of the command.
//!
//! The request is a `Hold` whose payload is a [`CutPlan`]. The reply is an array: 1 if the attempt
//! counts and otherwise 0, and then the shards' answers to `Cut`, if the attempt got that far.

use std::time::Duration;

use piccolo_schema::ids::Slot;
use piccolo_store::slot_set::SlotSet;

use super::message::{HOLD_LEASE, Report};
use crate::bytes::FieldReader;

/// The argument in place of a slot.
pub const CUT_ARGUMENT: &[u8] = b"CUT";

/// The parameters of one attempt. The shards get them too, without the slots.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CutPlan {
    /// How long a shard holds commits if it gets no `Release`: at most [`HOLD_LEASE`].
    pub lease: Duration,
    /// One slot of each shard.
    pub slots: Vec<Slot>,
}

impl CutPlan {
    /// A longer lease than [`HOLD_LEASE`] is shortened.
    pub fn new(lease: Duration, slots: Vec<Slot>) -> Self {
        Self { lease: lease.min(HOLD_LEASE), slots }
    }

    /// The request's payload.
    pub fn encode(&self) -> Vec<u8> {
        let slots = self.slots.iter().map(|slot| slot.number());
        [self.lease.as_millis() as u16]
            .into_iter()
            .chain(slots)
            .flat_map(u16::to_le_bytes)
            .collect()
    }

    /// `None` if the payload is malformed or empty.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = FieldReader(bytes);
        let mut plan = Self::new(Duration::from_millis(fields.u16()?.into()), Vec::new());
        while !fields.0.is_empty() && plan.slots.len() < Slot::COUNT.into() {
            plan.slots.push(Slot::new(fields.u16()?)?);
        }
        fields.0.is_empty().then_some(plan)
    }
}

/// Whether every slot is in exactly one of the reports.
pub fn has_each_slot_once<'a>(reports: impl IntoIterator<Item = &'a Report>) -> bool {
    let (mut missing, mut count) = (SlotSet::all(), 0);
    for report in reports {
        missing.remove_all(&report.slots);
        count += report.slots.len();
    }
    missing.is_empty() && count == usize::from(Slot::COUNT)
}
