//! The blocking commands: their rows, their arguments, and what they wait for.
//!
//! A handler never waits. It is one attempt, which is also what the command does inside MULTI or a
//! script. The client's shard waits between attempts, and sends each attempt as a [take].

pub mod take;

use std::borrow::Cow;
use std::ops::Range;
use std::time::Duration;

use piccolo_resp::reply::bulk_bytes;
use piccolo_resp::{Args, Reply, number};
use piccolo_schema::time::UnixMillis;
use piccolo_store::collection::{Collection, CollectionError, Kind};

use crate::arguments::End::{self, Head, Tail};
use crate::bad_argument::BadArgument;
use crate::call::{Call, HandlerResult, slot};
use crate::collections::{lists, score};
use crate::combine::pops::PopRequest;
use crate::cross_slot::CrossSlotPlan;
use crate::events::Event;
use crate::key_spec::Movable;
use crate::row::{Row, commands};
use crate::spec::Command;
use crate::{key_at, streams};

pub(crate) const ROWS: &[Row] = commands! {
    "blpop" -3 [WRITE BLOCKING KEY_BY_KEY] (1 -2 1) List "2.0.0" slot!(pop, Kind::List, Head),
        "Pop the head of the first non-empty list, or wait for one",
        blocks: Some(Syntax::Pop(Kind::List, Head)), key_flags: &["RW access delete"],
        event: Event::Edit("lpop");
    "brpop" -3 [WRITE BLOCKING KEY_BY_KEY] (1 -2 1) List "2.0.0" slot!(pop, Kind::List, Tail),
        "Pop the tail of the first non-empty list, or wait for one",
        blocks: Some(Syntax::Pop(Kind::List, Tail)), key_flags: &["RW access delete"],
        event: Event::Edit("rpop");
    "blmpop" -5 [WRITE BLOCKING MOVABLEKEYS KEY_BY_KEY] (TIMEOUT_AND_COUNTED) List "7.0.0"
        slot!(pop_many, Kind::List),
        "Pop elements from the first non-empty list, or wait for one",
        blocks: Some(Syntax::MultiPop(Kind::List)), key_flags: &["RW access delete"],
        event: Event::MultiPop(Kind::List, 2);
    "blmove" 6 [WRITE DENYOOM BLOCKING] (1 2 1) List "6.2.0" slot!(move_element),
        "Pop an element from one list and push it to another, or wait for one",
        blocks: Some(Syntax::Move), key_flags: &["RW access delete", "RW insert"],
        event: Event::MoveElement,
        cross_slot: Some(CrossSlotPlan::MoveElement);
    "brpoplpush" 4 [WRITE DENYOOM BLOCKING] (1 2 1) List "2.2.0" slot!(move_element),
        "Move the tail of one list to the head of another, or wait for one",
        blocks: Some(Syntax::Move), key_flags: &["RW access delete", "RW insert"],
        event: Event::MoveElement,
        cross_slot: Some(CrossSlotPlan::MoveElement);
    "bzpopmin" -3 [WRITE FAST BLOCKING KEY_BY_KEY] (1 -2 1) SortedSet "5.0.0"
        slot!(pop, Kind::SortedSet, Head),
        "Pop the lowest member of the first non-empty sorted set, or wait for one",
        blocks: Some(Syntax::Pop(Kind::SortedSet, Head)), key_flags: &["RW access delete"],
        event: Event::Edit("zpopmin");
    "bzpopmax" -3 [WRITE FAST BLOCKING KEY_BY_KEY] (1 -2 1) SortedSet "5.0.0"
        slot!(pop, Kind::SortedSet, Tail),
        "Pop the highest member of the first non-empty sorted set, or wait for one",
        blocks: Some(Syntax::Pop(Kind::SortedSet, Tail)), key_flags: &["RW access delete"],
        event: Event::Edit("zpopmax");
    "bzmpop" -5 [WRITE BLOCKING MOVABLEKEYS KEY_BY_KEY] (TIMEOUT_AND_COUNTED) SortedSet "7.0.0"
        slot!(pop_many, Kind::SortedSet),
        "Pop members from the first non-empty sorted set, or wait for one",
        blocks: Some(Syntax::MultiPop(Kind::SortedSet)), key_flags: &["RW access delete"],
        event: Event::MultiPop(Kind::SortedSet, 2);
};

/// The longest timeout in milliseconds. Redis refuses one that overflows when added to the time.
const TIMEOUT_MILLIS_MAX: i64 = i64::MAX - (1 << 42);

/// How the arguments of a blocking command are laid out.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Syntax {
    /// BLPOP, BZPOPMIN and their variants: `key [key ...] timeout`
    Pop(Kind, End),
    /// BLMPOP and BZMPOP: `timeout numkeys key [key ...] end [COUNT count]`
    MultiPop(Kind),
    /// BLMOVE and BRPOPLPUSH: `source destination [end end] timeout`
    Move,
    /// XREAD and XREADGROUP.
    StreamRead,
}

/// What a blocked client waits for in a key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Awaited {
    /// Elements of a list.
    List,
    /// Members of a sorted set.
    SortedSet,
    /// Stream entries after an id.
    Entries,
    /// Stream entries that a consumer group has not been given yet.
    GroupEntries,
    /// As [`Self::GroupEntries`], or pending entries that have been idle long enough for CLAIM.
    GroupOrIdleEntries,
}

impl Awaited {
    /// Every variant, at the index of its number in a request.
    pub const ALL: [Self; 5] =
        [Self::List, Self::SortedSet, Self::Entries, Self::GroupEntries, Self::GroupOrIdleEntries];

    /// Whether the client is in XREADGROUP.
    pub fn is_in_group(self) -> bool {
        matches!(self, Self::GroupEntries | Self::GroupOrIdleEntries)
    }

    /// What a pop from this type waits for: `List` for a list, otherwise `SortedSet`.
    fn elements_of(kind: Kind) -> Self {
        if kind == Kind::List { Self::List } else { Self::SortedSet }
    }

    /// How many elements a key with this value has for its waiters. `operand` is the id or the
    /// group. `usize::MAX` means that every waiter gets a reply. Also returns when the number may
    /// grow without a change of the key.
    pub fn available(
        self,
        operand: &[u8],
        value: Result<Option<Collection<'_>>, CollectionError>,
        now: UnixMillis,
    ) -> (usize, Option<UnixMillis>) {
        let of_kind =
            |kind: Kind| value.ok().flatten().filter(|found| found.collection_type() == kind);
        let count = match self {
            Self::List => of_kind(Kind::List).map_or(0, Collection::len),
            Self::SortedSet => of_kind(Kind::SortedSet).map_or(0, Collection::len),
            Self::Entries => match of_kind(Kind::Stream) {
                Some(stream) if streams::has_entries_after(stream, operand) => usize::MAX,
                _ => 0,
            },
            // Without the stream or the group, the reply is an error.
            Self::GroupEntries => of_kind(Kind::Stream)
                .and_then(|stream| streams::undelivered_count(stream, operand))
                .unwrap_or(usize::MAX),
            Self::GroupOrIdleEntries => {
                return of_kind(Kind::Stream)
                    .and_then(|stream| streams::claimable_count(stream, operand, now))
                    .unwrap_or((usize::MAX, None));
            }
        };
        (count, None)
    }
}

/// How long a command waits if it finds nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Timeout {
    /// XREAD or XREADGROUP without BLOCK.
    NoWait,
    /// A positive timeout.
    After(Duration),
    /// A timeout of 0.
    Forever,
}

impl Timeout {
    fn parse_seconds(word: &[u8]) -> Result<Self, BadArgument> {
        let seconds =
            score::parse(word).ok_or(BadArgument::Timeout("not a float or out of range"))?;
        // The nearest double of a decimal fraction may be slightly above it.
        Self::of_millis((seconds * 1000.0 * (1.0 - f64::EPSILON)).ceil() as i64)
    }

    pub(crate) fn parse_millis(word: &[u8]) -> Result<Self, BadArgument> {
        let millis = number::parse_i64(word);
        Self::of_millis(millis.ok_or(BadArgument::Timeout("not an integer or out of range"))?)
    }

    /// The timeout for a client's number of milliseconds: 0 is forever, and a negative one fails.
    fn of_millis(millis: i64) -> Result<Self, BadArgument> {
        match millis {
            ..0 => Err(BadArgument::Timeout("negative")),
            0 => Ok(Self::Forever),
            1..=TIMEOUT_MILLIS_MAX => Ok(Self::After(Duration::from_millis(millis as u64))),
            _ => Err(BadArgument::Timeout("out of range")),
        }
    }
}

/// The parsed arguments of a blocking command.
#[derive(Clone, Debug)]
pub struct Blocking {
    /// What the command waits for.
    pub awaited: Awaited,
    /// The argument indices of the keys that it waits on.
    pub keys: Range<usize>,
    /// How long it waits.
    pub timeout: Timeout,
    /// The most elements that it takes from one key.
    pub count: usize,
    /// The argument index of XREADGROUP's group.
    pub(crate) group: usize,
    /// The argument index of the `min-idle-time` of XREADGROUP's CLAIM.
    pub(crate) claim: usize,
    /// The end from which it pops; `None` if the elements stay in the database.
    pub(crate) pops_from: Option<End>,
}

impl Blocking {
    /// Parses a blocking command. `None` for any other command, and for invalid arguments, which
    /// the handler reports.
    pub fn parse(command: &Command, args: &Args<'_>) -> Option<Self> {
        let last = args.len() - 1;
        let (kind, keys, timeout, count, pops_from) = match command.row().blocks? {
            Syntax::Pop(kind, end) => (kind, 1..last, last, 1, Some(end)),
            Syntax::MultiPop(kind) => {
                let PopRequest { keys, end, count } = PopRequest::parse(kind, args, 2).ok()?;
                (kind, keys, 1, count, Some(end))
            }
            Syntax::Move => (Kind::List, 1..2, last, 1, None),
            Syntax::StreamRead => return streams::parse_blocking(args, command.is_write()),
        };
        let timeout = Timeout::parse_seconds(args.get(timeout)).ok()?;
        Some(Self { timeout, count, pops_from, ..Self::new(Awaited::elements_of(kind), keys) })
    }

    /// A command without options.
    pub(crate) fn new(awaited: Awaited, keys: Range<usize>) -> Self {
        let timeout = Timeout::NoWait;
        Self { awaited, keys, timeout, count: usize::MAX, group: 0, claim: 0, pops_from: None }
    }

    /// Whether the command reads streams. It then replies with all its keys that have entries,
    /// not only with the first.
    pub fn reads_streams(&self) -> bool {
        self.awaited == Awaited::Entries || self.awaited.is_in_group()
    }

    /// The stream id (XREAD) or consumer group (XREADGROUP) for the key at argument index `key`;
    /// empty for a pop. With CLAIM, its time and a space precede the group.
    pub fn operand<'a>(&self, args: &Args<'a>, key: usize) -> Cow<'a, [u8]> {
        match self.awaited {
            Awaited::List | Awaited::SortedSet => Cow::Borrowed(b""),
            Awaited::Entries => args.get(key + self.keys.len()).into(),
            Awaited::GroupEntries => args.get(self.group).into(),
            Awaited::GroupOrIdleEntries => {
                [args.get(self.claim), args.get(self.group)].join(&b' ').into()
            }
        }
    }
}

/// Encodes a command with only some of its keys. `keys` are the argument indices of all its keys,
/// and `kept` those of the keys to keep.
pub fn encode_with_keys(
    command: &Command,
    args: &Args<'_>,
    keys: Range<usize>,
    kept: &[usize],
) -> Vec<u8> {
    let count = kept.len().to_string();
    let mut words = Vec::with_capacity(keys.start + 2 * kept.len() + 2);
    words.extend(args.iter().take(keys.start));
    if let Some(Movable::Count(at)) = command.keys.movable {
        words[usize::from(at)] = count.as_bytes();
    }
    words.extend(kept.iter().map(|key| args.get(*key)));
    if command.keys.movable == Some(Movable::Streams) {
        words.extend(kept.iter().map(|key| args.get(key + keys.len())));
    } else {
        words.extend((keys.end..args.len()).map(|index| args.get(index)));
    }
    let bytes: usize = words.iter().map(|word| bulk_bytes(word.len())).sum();
    let mut encoded = Vec::with_capacity(bytes + 64);
    Reply::new(&mut encoded, false).bulk_array(&words);
    encoded
}

/// BLPOP, BRPOP, BZPOPMIN and BZPOPMAX: replies with the key, its element and any score.
fn pop(call: &mut Call<'_, '_, '_>, kind: Kind, end: End) -> HandlerResult {
    let last = call.args.len() - 1;
    Timeout::parse_seconds(call.args.get(last))?;
    for index in 1..last {
        let key = key_at(call.args, call.keyspace, index);
        let collection = call.keyspace.collection(key, kind)?;
        let popped = end.take_range_from_end(0..collection.len(), 0, 1);
        let Some(element) = collection.at(popped.start) else { continue };
        call.reply.array(if kind == Kind::List { 2 } else { 3 });
        call.reply.bulk(key.bytes);
        call.reply.bulk(element.name);
        if kind == Kind::SortedSet {
            call.reply.double(element.score());
        }
        return Ok(call.keyspace.alter(key, kind, |editor| editor.cut(popped))?);
    }
    call.reply.null_array();
    Ok(())
}

/// BLMPOP and BZMPOP.
fn pop_many(call: &mut Call<'_, '_, '_>, kind: Kind) -> HandlerResult {
    let request = PopRequest::parse(kind, call.args, 2)?;
    Timeout::parse_seconds(call.args.get(1))?;
    request.run(call, kind)
}

/// BLMOVE and BRPOPLPUSH.
fn move_element(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let end = |index| End::parse_left_or_right(call.args.get(index));
    let (from, to) = if call.args.len() == 4 { (Tail, Head) } else { (end(3)?, end(4)?) };
    Timeout::parse_seconds(call.args.get(call.args.len() - 1))?;
    lists::move_element(call, from, to)
}
