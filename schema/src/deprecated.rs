//! Aliases for the public items of releases 0.1.0 and 0.2.0 that have been renamed.
//!
//! Each module below is re-exported by the module of the same path, so that old imports resolve.

use crate::collection::{Chunk, PageCursor};

pub(crate) mod collection {
    crate::aliases! {
        const PIECE_ELEMENTS_AIM: usize = crate::collection::CHUNK_ELEMENTS_TARGET;
        const PIECE_BYTES_AIM: usize = crate::collection::CHUNK_BYTES_TARGET;
        type Piece<'a> = crate::collection::Chunk<'a>;
        type Walk = crate::collection::PageCursor;
    }
}

pub(crate) mod features {
    crate::aliases! {
        const MAKES_ROOM: u64 = crate::features::EVICTS_FOR_FOLLOWERS;
        const ROLL_CALLS: u64 = crate::features::RECOVERY_POLLS;
        const BRINGS_ENTRIES: u64 = crate::features::RESTARTED_WITH_WAL;
        const SPOKEN: u64 = crate::features::SUPPORTED;
    }
}

pub(crate) mod limits {
    crate::aliases! { const FRAME_BYTES_AIM: usize = crate::limits::FRAME_BYTES_TARGET; }
}

// Hidden as a whole, because rustdoc omits the auto traits of a type that is itself hidden.
#[doc(hidden)]
pub(crate) mod watch;

impl Chunk<'_> {
    crate::aliases! {
        fn look(&self, send: impl FnMut(&[&[u8]])) = Self::count_only;
        fn joins(&self, found: u64) -> bool = Self::has_earlier_chunks;
        fn has_ended(&self, now_ms: u64) -> bool = Self::has_expired;
    }
}

impl PageCursor {
    crate::aliases! {
        fn behind(self, cursor: Option<u64>, strings: &[&[u8]]) -> Option<Self> = Self::advance;
        fn narrowed(self) -> Option<Self> = Self::with_smallest_page;
    }

    #[deprecated = "renamed to `next_page_command`"]
    #[doc(hidden)]
    pub fn ask<T>(&self, key: &[u8], send: impl FnOnce(&[&[u8]]) -> T) -> T {
        self.next_page_command(key, send)
    }
}

impl crate::long_value::LongValue {
    crate::aliases! { fn own_bytes(&self) -> usize = Self::charged_bytes; }
}
