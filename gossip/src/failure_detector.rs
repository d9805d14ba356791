//! The failure detector: SWIM with Lifeguard.

pub(crate) mod local_health;
pub(crate) mod probes;
pub(crate) mod refutation_times;
pub(crate) mod suspicions;
