//! Aliases for the public items of releases 0.1.0 and 0.2.0 that have been renamed.
//!
//! Each module below is re-exported by the module of the same path, so that old imports resolve.

use crate::collection::{Chunk, PageCursor};
use crate::watch::{Poll, Step};

pub(crate) mod collection {
    #[deprecated = "renamed to `CHUNK_ELEMENTS_TARGET`"]
    #[doc(hidden)]
    pub const PIECE_ELEMENTS_AIM: usize = crate::collection::CHUNK_ELEMENTS_TARGET;

    #[deprecated = "renamed to `CHUNK_BYTES_TARGET`"]
    #[doc(hidden)]
    pub const PIECE_BYTES_AIM: usize = crate::collection::CHUNK_BYTES_TARGET;

    #[deprecated = "renamed to `Chunk`"]
    #[doc(hidden)]
    pub type Piece<'a> = crate::collection::Chunk<'a>;

    #[deprecated = "renamed to `PageCursor`"]
    #[doc(hidden)]
    pub type Walk = crate::collection::PageCursor;
}

pub(crate) mod features {
    #[deprecated = "renamed to `EVICTS_FOR_FOLLOWERS`"]
    #[doc(hidden)]
    pub const MAKES_ROOM: u64 = crate::features::EVICTS_FOR_FOLLOWERS;

    #[deprecated = "renamed to `RECOVERY_POLLS`"]
    #[doc(hidden)]
    pub const ROLL_CALLS: u64 = crate::features::RECOVERY_POLLS;

    #[deprecated = "renamed to `RESTARTED_WITH_WAL`"]
    #[doc(hidden)]
    pub const BRINGS_ENTRIES: u64 = crate::features::RESTARTED_WITH_WAL;

    #[deprecated = "renamed to `SUPPORTED`"]
    #[doc(hidden)]
    pub const SPOKEN: u64 = crate::features::SUPPORTED;
}

pub(crate) mod limits {
    #[deprecated = "renamed to `FRAME_BYTES_TARGET`"]
    #[doc(hidden)]
    pub const FRAME_BYTES_AIM: usize = crate::limits::FRAME_BYTES_TARGET;
}

pub(crate) mod watch {
    #[deprecated = "renamed to `PollReply`"]
    #[doc(hidden)]
    pub type News = crate::watch::PollReply;
}

impl Chunk<'_> {
    #[deprecated = "renamed to `count_only`"]
    #[doc(hidden)]
    pub fn look(&self, send: impl FnMut(&[&[u8]])) {
        self.count_only(send);
    }

    #[deprecated = "renamed to `has_earlier_chunks`"]
    #[doc(hidden)]
    pub fn joins(&self, found: u64) -> bool {
        self.has_earlier_chunks(found)
    }

    #[deprecated = "renamed to `has_expired`"]
    #[doc(hidden)]
    pub fn has_ended(&self, now_ms: u64) -> bool {
        self.has_expired(now_ms)
    }
}

impl PageCursor {
    #[deprecated = "renamed to `next_page_command`"]
    #[doc(hidden)]
    pub fn ask<T>(&self, key: &[u8], send: impl FnOnce(&[&[u8]]) -> T) -> T {
        self.next_page_command(key, send)
    }

    #[deprecated = "renamed to `advance`"]
    #[doc(hidden)]
    pub fn behind(self, cursor: Option<u64>, strings: &[&[u8]]) -> Option<Self> {
        self.advance(cursor, strings)
    }

    #[deprecated = "renamed to `with_smallest_page`"]
    #[doc(hidden)]
    pub fn narrowed(self) -> Option<Self> {
        self.with_smallest_page()
    }
}

impl Poll {
    #[deprecated = "renamed to `filter_step`"]
    #[doc(hidden)]
    pub fn part_of(&self, step: &Step) -> Option<Step> {
        self.filter_step(step)
    }
}

impl crate::long_value::LongValue {
    #[deprecated = "renamed to `charged_bytes`"]
    #[doc(hidden)]
    pub fn own_bytes(&self) -> usize {
        self.charged_bytes()
    }
}
