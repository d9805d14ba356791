//! The in-memory store: a hash table per slot, the key hash, and the records that replicate
//! entries.
//!
//! [`table`] is a slot's hash table. It consists of one *part*, or of a directory of parts indexed
//! by the top bits of the hash. A part is an array of buckets, and a bucket points to an entry. A
//! command reaches a table through [`keyspace`].
//!
//! This is the only crate of the engine with unsafe code: in `raw`, `buckets` and [`allocator`],
//! and the harmless `prefetch`.

pub mod allocator;
pub mod apply;
pub mod bloom_defaults;
mod buckets;
mod clock_hand;
pub mod collection;
mod content;
mod defrag;
mod directory;
mod entry;
pub mod hash;
pub mod hot_keys;
pub mod keyspace;
mod out_of_line;
mod part;
mod policy;
mod prefetch;
mod raw;
pub mod read_sample;
pub mod records;
#[cfg(test)]
mod replica_testing;
pub mod seen_times;
mod shape;
pub mod sizes;
pub mod slot_set;
pub mod table;
mod tables;
pub mod tally;
mod use_count;
pub(crate) mod watches;

pub use clock_hand::{ClockHand, Victims};
pub use defrag::Defragmenter;
pub use entry::Entry;
pub use hash::KeyHasher;
pub use piccolo_schema::limits::LONG_VALUE_BYTES_MIN;
pub use policy::Policy;
pub use prefetch::{prefetch, prefetch_slice};
pub use shape::OUT_OF_LINE_BYTES_MIN;
pub use table::{SlotTable, WALK_BITS};
pub use tables::{Checksum, Listing, Tables};

/// Unit tests use the allocator of the programs, except under valgrind.
#[cfg(test)]
#[global_allocator]
static ALLOCATOR: allocator::memcheck::TestAllocator = allocator::memcheck::TestAllocator;
