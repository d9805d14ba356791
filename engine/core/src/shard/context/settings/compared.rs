//! The settings that should be equal on all nodes, as a node's report encodes them.

use piccolo_store::Policy;
use piccolo_wal::SyncPolicy;

use super::{Acks, Atomicity, PipelineOrder};
use crate::shard::context::Context;

/// For each flag, 1 plus the position of its value in the lists below; 0 if it does not apply.
/// Nodes exchange these codes, so the lists only grow at their ends.
pub(crate) type Codes = [u8; 8];

const POLICIES: [Policy; 8] = [
    Policy::Refuse,
    Policy::AllLru,
    Policy::AllLfu,
    Policy::AllRandom,
    Policy::VolatileLru,
    Policy::VolatileLfu,
    Policy::VolatileRandom,
    Policy::VolatileTtl,
];
const SYNCS: [SyncPolicy; 3] = [SyncPolicy::Always, SyncPolicy::EverySecond, SyncPolicy::Never];
const ACKS: [Acks; 2] = [Acks::Majority, Acks::Leader];
const ATOMICITIES: [Atomicity; 3] = [Atomicity::All, Atomicity::Multi, Atomicity::Watch];
const ORDERS: [PipelineOrder; 3] =
    [PipelineOrder::Slot, PipelineOrder::AcquireRelease, PipelineOrder::Strict];

pub(crate) fn encode(Context { settings, memory, .. }: &Context) -> Codes {
    fn code<T: PartialEq>(values: &[T], value: &T) -> u8 {
        values.iter().position(|it| it == value).map_or(0, |at| at as u8 + 1)
    }
    let policy = code(&POLICIES, &memory.policy);
    let sync = settings.disk.as_ref().map_or(0, |disk| code(&SYNCS, &disk.sync));
    let acks = code(&ACKS, &settings.acks);
    let atomicity = code(&ATOMICITIES, &settings.atomicity);
    [policy, sync, acks, atomicity, code(&ORDERS, &settings.pipeline_order), 0, 0, 0]
}

/// Each flag, with its value if the code is known.
pub(crate) fn decode(codes: Codes) -> [(&'static str, Option<String>); 5] {
    fn value(values: &[impl ToString], code: u8) -> Option<String> {
        Some(values.get(usize::from(code).checked_sub(1)?)?.to_string())
    }
    let [policy, sync, acks, atomicity, order, ..] = codes;
    [
        ("evict", value(&POLICIES.map(Policy::name), policy)),
        ("sync", value(&SYNCS, sync)),
        ("acks", value(&ACKS, acks)),
        ("atomicity", value(&ATOMICITIES, atomicity)),
        ("pipeline-order", value(&ORDERS, order)),
    ]
}
