//! Pub/Sub and keyspace notifications.
//!
//! | part | what it does |
//! |---|---|
//! | [`subscriptions`], [`fan_out`] | subscribers, and the messages for them |
//! | [`resubscription`] | refills a directory slot that a cache has lost |
//! | [`publisher`], [`deliveries`] | messages on their way to the subscribers' shards |
//! | [`leader`] | the messages that a slot's changes produce |
//! | [`markers`] | deletes or reports the stored channels of unconfirmed messages |
//! | [`losses`] | the subscribers that a lost message concerns |
//! | [`counting`] | the numbers of subscribers that scripts need |
//! | [`event_setting`] | spreads `notify-keyspace-events` |

pub(crate) mod counting;
pub(crate) mod deliveries;
pub(crate) mod event_setting;
pub(crate) mod fan_out;
pub(crate) mod leader;
pub(crate) mod losses;
pub(crate) mod markers;
pub(crate) mod publisher;
pub(crate) mod resubscription;
pub(crate) mod subscriptions;
