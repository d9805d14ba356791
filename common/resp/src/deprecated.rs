//! Aliases for the methods of releases 0.1.0 and 0.2.0 that have been renamed.

use piccolo_schema::lender::Lender;

use crate::{Args, OwnedArgs, Reply, ValueChunk};

impl Args<'_> {
    piccolo_schema::aliases! {
        fn word(&self, index: usize) -> Option<(u64, usize)> = Self::short_arg_as_u64;
        fn kept(&self, lender: &Lender) -> OwnedArgs = Self::owned;
    }
}

impl<'a> Reply<'a> {
    piccolo_schema::aliases! {
        fn room(&self, bytes_max: usize) -> usize = Self::budget;
        fn take_back(&mut self, bytes: usize) = Self::truncate;
        #[must_use]
        fn with_pieces(self, chunks: &'a mut Vec<ValueChunk>) -> Self = Self::with_chunks;
        #[must_use]
        fn behind(self, bytes: usize) -> Self = Self::after;
    }
}
