//! What the result of a step depends on, which can be less than what it locks.

use std::borrow::Cow;
use std::ops::Range;

use piccolo_command::cross_slot::CrossSlotPlan;
use piccolo_command::footprint::Footprint;
use piccolo_resp::number::parse_u64;
use piccolo_resp::{Args, Span};
use piccolo_schema::link::RequestKind;

use crate::shard::protocol::internal::Internal;
use crate::shard::protocol::step::{Commands, Run, RunMode};
use crate::shard::protocol::{Kind, with_args};

/// The part of its slot that a step may read or write.
pub(crate) enum Reads<'a> {
    /// These locked keys, with these commands.
    Keys(Cow<'a, [&'a [u8]]>, Commands<'a>),
    /// These keys, of which other clients may change those that the attempt has not written.
    UnlockedKeys(&'a [&'a [u8]], Commands<'a>),
    /// The names of any keys.
    Listing(Listing<'a>),
    /// In a locked slot: the keys among the words of a SORT, and those that its patterns name.
    Sort {
        body: &'a [u8],
        words: Vec<&'a [u8]>,
    },
    /// In a locked slot: the keys that a script or a flush finds while it runs.
    AnyKeys,
    WholeSlot,
}

/// A slot's part of DBSIZE, KEYS, RANDOMKEY or SCAN.
#[derive(Clone, Copy)]
pub(crate) enum Listing<'a> {
    Count,
    Keys { pattern: &'a [u8] },
    RandomKey { seed: u64 },
    Scan { request: &'a [u8] },
}

impl<'a> Reads<'a> {
    pub(crate) fn of(&Run { mode, commands, .. }: &Run<'a>, footprint: &'a Footprint<'a>) -> Self {
        let is_locked = mode != RunMode::Unlocked;
        if let Footprint::Keys(keys) = footprint {
            return if is_locked {
                Self::Keys(keys.into(), commands)
            } else {
                Self::UnlockedKeys(keys, commands)
            };
        }
        let Commands { kind, body, .. } = commands;
        let is_internal = !Kind::of(kind, body).is_from_client();
        match is_internal.then(|| Internal::decode(body)).flatten() {
            Some(Internal::Count) => Self::Listing(Listing::Count),
            Some(Internal::Keys { pattern }) => Self::Listing(Listing::Keys { pattern }),
            Some(Internal::RandomKey { seed }) => Self::Listing(Listing::RandomKey { seed }),
            Some(Internal::Scan { .. }) => Self::Listing(Listing::Scan { request: body }),
            Some(Internal::FlushDatabase | Internal::FlushAll) if is_locked => Self::AnyKeys,
            Some(
                Internal::ReadWithSources { command, .. }
                | Internal::StoreWithSources { command, .. },
            ) if is_locked => match command.into_vec() {
                words if is_sort(&words) => Self::Sort { body, words },
                // Its keys are among its words.
                words => Self::Keys(words.into(), commands),
            },
            None if is_locked && kind == RequestKind::Command => {
                let word = |span: Span| &body[span.start as usize..][..span.bytes as usize];
                with_args(body, |args| {
                    (0..args.len()).map(|at| word(args.span(at))).collect::<Vec<_>>()
                })
                .filter(|words| is_sort(words))
                .map_or(Self::AnyKeys, |words| Self::Sort { body, words })
            }
            _ => Self::WholeSlot,
        }
    }

    /// The keys that the step names, and possibly other words.
    pub(super) fn named_keys(&self) -> &[&'a [u8]] {
        match self {
            Self::Keys(keys, _) => keys,
            Self::UnlockedKeys(keys, _) => keys,
            Self::Sort { words, .. } => words,
            Self::Listing(_) | Self::AnyKeys | Self::WholeSlot => &[],
        }
    }
}

fn is_sort(words: &[&[u8]]) -> bool {
    let command = words.first().and_then(|name| piccolo_command::find(name));
    command.is_some_and(|command| command.cross_slot() == Some(CrossSlotPlan::Sort))
}

/// The bytes of their only key's string on which commands may depend.
pub(super) fn string_range(commands: &Commands<'_>) -> Range<usize> {
    let is_one = commands.kind == RequestKind::Command;
    let range = is_one.then(|| with_args(commands.body, string_range_of_command)?);
    range.flatten().unwrap_or(0..usize::MAX)
}

fn string_range_of_command(args: &Args<'_>) -> Option<Range<usize>> {
    let number = |word: &[u8]| Some(u32::try_from(parse_u64(word)?).ok()? as usize);
    let words: Vec<&[u8]> = args.iter().skip(2).collect();
    Some(match (piccolo_command::resolve(args).ok()?.name, &words[..]) {
        ("append" | "strlen" | "exists" | "type" | "ttl" | "pttl" | "expire" | "pexpire", _) => {
            0..0
        }
        ("getbit" | "setbit", [bit, ..]) => number(bit)? / 8..number(bit)? / 8 + 1,
        ("setrange", [offset, bytes]) => number(offset)?..number(offset)? + bytes.len(),
        ("getrange" | "bitcount", [first, last]) => number(first)?..number(last)? + 1,
        ("bitfield" | "bitfield_ro", [_, kind, offset] | [_, kind, offset, _]) => {
            let bits = number(kind.get(1..)?)?;
            let first_bit = match offset.strip_prefix(b"#") {
                Some(index) => number(index)?.checked_mul(bits)?,
                None => number(offset)?,
            };
            first_bit / 8..(first_bit + bits).div_ceil(8)
        }
        _ => return None,
    })
}
