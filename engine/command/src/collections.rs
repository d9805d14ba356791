//! The commands of hashes, lists, sets and sorted sets. Each type has a file that starts with its
//! rows of the command table. The other files hold shared code and the larger commands.

pub(super) mod common;
pub(super) mod field_expiry;
pub(super) mod hashes;
pub(super) mod lists;
pub(super) mod reply_format;
pub(super) mod score;
pub(super) mod sets;
pub(super) mod sorted_sets;
pub(super) mod zadd;
pub(super) mod zrange;

mod random;
