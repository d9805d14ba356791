//! Commands that read several collections or store a result at another key: set operations, SORT,
//! ZRANGESTORE, LMPOP and ZMPOP.
//!
//! Each command executes in one slot, on [`Operands`](operands::Operands). If its keys are in
//! several slots, the other sources are first fetched into that slot: see [`gathering`].

pub mod gathering;
pub mod packed;

mod algebra;
mod combiners;
mod counts;
mod error;
mod operands;
mod pattern;
mod pops;
mod rows;
mod sets;
mod sort;
mod sorted_sets;
mod source;

pub(super) use rows::ROWS;
