//! Counters, gauges and histograms that shards publish for INFO, the metrics and the admin API.

pub mod activity;
pub(crate) mod call_sampler;
pub(crate) mod calls;
pub mod client_limits;
pub mod clock;
pub mod comparisons;
pub(crate) mod counters;
pub(crate) mod disk;
pub mod durations;
pub(crate) mod errors;
pub(crate) mod gauge;
pub(crate) mod info;
pub(crate) mod key_sampler;
pub mod load;
pub mod local_reads;
pub mod messaging;
pub(crate) mod peers;
pub(crate) mod slot_load;
pub mod slowlog;
pub mod transactions;
pub(crate) mod work;
