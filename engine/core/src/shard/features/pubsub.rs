//! Pub/Sub and keyspace notifications.

pub(crate) mod deliveries;
pub(crate) mod event_setting;
pub(crate) mod fan_out;
pub(crate) mod leader;
pub(crate) mod publisher;
pub(crate) mod subscriptions;
