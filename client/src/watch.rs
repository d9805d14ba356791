//! Change feed: the changes of keys as they are committed.
//!
//! * [`Watch`]: blocks until there is a [`Notice`]. From [`Client::watch`](crate::Client::watch).
//! * [`Watcher`]: the same without sockets or a clock, for programs with their own event loop.

mod blocking;
mod notice;
mod order;
mod source;
mod watcher;

pub use blocking::Watch;
pub use notice::{Cause, Change, Notice};
pub use piccolo_schema::collection::{CollectionType, Kind};
pub use piccolo_schema::watch::{Stored, TOLD_VALUE_BYTES_MAX};
pub use watcher::{ROUND, Watcher};
