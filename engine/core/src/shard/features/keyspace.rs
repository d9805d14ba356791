//! Commands on many keys or slots, such as MGET, SUNION, SCAN and MIGRATE.

pub(crate) mod cross_slot;
pub(crate) mod cursor;
pub(crate) mod empty_slots;
pub(crate) mod gather;
pub(crate) mod info;
pub(crate) mod leader;
pub(crate) mod migrate;
pub(crate) mod slot_query;
pub(crate) mod split;
pub(crate) mod sweep;
