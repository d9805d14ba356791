//! The commands that read several collections, or store what they make of one under another key.
//!
//! Each is executed in one slot, on [`Operands`](operands::Operands). Where its keys lie in
//! several, the other sources are brought there first: see [`gathering`].

pub(crate) mod gathering;
pub(crate) mod parcel;

mod algebra;
mod combiners;
mod counts;
mod operands;
mod pattern;
mod pops;
mod refusal;
mod rows;
mod sets;
mod sort;
mod sorted_sets;
mod source;

pub(super) use rows::ROWS;
