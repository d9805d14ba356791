//! Where entries live: a table per slot, its hash, and the encoding of entries that travel.
//!
//! [`table`] is a slot's table. It is one part, or a directory of parts by the top bits of the
//! hash; a part is an array of buckets; a bucket points to an entry. What is unsafe in that is in
//! `raw` and `buckets` alone, and `prefetch` can do no harm.

pub mod apply;
mod buckets;
pub mod collection;
mod content;
mod defrag;
mod directory;
mod entry;
mod hand;
pub mod hash;
mod held;
mod part;
mod policy;
mod prefetch;
mod raw;
pub mod record;
mod shape;
pub(crate) mod sizes;
pub mod table;
mod tables;
pub(crate) mod tally;
mod use_count;
pub(crate) mod watches;

pub use defrag::Mover;
pub use entry::Entry;
pub use hand::{Hand, Victims};
pub use hash::KeyHasher;
pub use policy::Policy;
pub use prefetch::prefetch;
pub use shape::HELD_BYTES_MIN;
pub use table::{SlotTable, WALK_BITS};
pub use tables::Tables;
