//! Aliases for the methods of releases 0.1.0 and 0.2.0 that have been renamed.

use piccolo_schema::lender::Lender;

use crate::{Args, OwnedArgs, Reply, ValueChunk};

impl Args<'_> {
    #[deprecated = "renamed to `short_arg_as_u64`"]
    #[doc(hidden)]
    pub fn word(&self, index: usize) -> Option<(u64, usize)> {
        self.short_arg_as_u64(index)
    }

    #[deprecated = "renamed to `owned`"]
    #[doc(hidden)]
    pub fn kept(&self, lender: &Lender) -> OwnedArgs {
        self.owned(lender)
    }
}

impl<'a> Reply<'a> {
    #[deprecated = "renamed to `with_chunks`"]
    #[doc(hidden)]
    #[must_use]
    pub fn with_pieces(self, chunks: &'a mut Vec<ValueChunk>) -> Self {
        self.with_chunks(chunks)
    }

    #[deprecated = "renamed to `after`"]
    #[doc(hidden)]
    #[must_use]
    pub fn behind(self, bytes: usize) -> Self {
        self.after(bytes)
    }

    #[deprecated = "renamed to `budget`"]
    #[doc(hidden)]
    pub fn room(&self, bytes_max: usize) -> usize {
        self.budget(bytes_max)
    }

    #[deprecated = "renamed to `truncate`"]
    #[doc(hidden)]
    pub fn take_back(&mut self, bytes: usize) {
        self.truncate(bytes);
    }
}
