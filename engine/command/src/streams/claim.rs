//! XCLAIM and XAUTOCLAIM: a consumer takes ownership of pending entries.

use piccolo_resp::Reply;

use super::groups::{self, CallingConsumer};
use super::id::Id;
use super::layout::{Group, PendingEntry, Stream, StreamEditor};
use super::pending::is_idle_for;
use super::reply_budget::{ReplyBudget, write_delivered};
use crate::arguments::{is_keyword, parse_non_negative};
use crate::bad_argument::streams::{BadStreamArgument, truncate_for_error};
use crate::bad_argument::{BadArgument, parse_integer};
use crate::call::{Call, HandlerResult};
use crate::events;

/// The default COUNT of XAUTOCLAIM (source: redis).
const COUNT_DEFAULT: usize = 100;
/// The maximum COUNT of XAUTOCLAIM (source: redis).
const COUNT_MAX: usize = i64::MAX as usize / 16;

/// XAUTOCLAIM scans at most COUNT times this many pending entries (source: redis).
const ATTEMPTS_PER_CLAIM: usize = 10;

/// The claiming consumer and the command's options.
struct ClaimRequest<'a> {
    caller: CallingConsumer<'a>,
    /// `min-idle-time`: how long ago an entry must have been delivered to be claimed.
    idle_ms_min: i64,
    /// The delivery time that claimed entries get: now, unless IDLE or TIME sets it.
    delivered_at_ms: i64,
    /// RETRYCOUNT: sets the delivery count instead of incrementing it.
    delivery_count: Option<i64>,
    /// FORCE: also claims entries that are not pending.
    is_forced: bool,
    /// JUSTID: replies with ids only, and does not increment the delivery count.
    just_id: bool,
}

impl<'a> ClaimRequest<'a> {
    /// Parses the arguments that XCLAIM and XAUTOCLAIM share: `key group consumer min-idle-time`.
    fn parse(call: &Call<'a, '_, '_>, command: &'static str) -> Result<Self, BadStreamArgument> {
        let (caller, bad) = (
            CallingConsumer::parse_at_argument(call, 2)?,
            BadStreamArgument::InvalidArgument("min-idle-time", command),
        );
        Ok(Self {
            caller,
            idle_ms_min: parse_integer(call.args.get(4)).or(Err(bad))?,
            delivered_at_ms: caller.now_ms,
            delivery_count: None,
            is_forced: false,
            just_id: false,
        })
    }

    /// Parses the options of XCLAIM. Returns the value of LASTID, or `0-0`. A delivery time that is
    /// negative or in the future becomes the current time.
    fn parse_options(
        &mut self,
        mut words: impl Iterator<Item = &'a [u8]>,
    ) -> Result<Id, BadStreamArgument> {
        let (mut last, now_ms) = (Id::ZERO, self.caller.now_ms);
        while let Some(option) = words.next() {
            let unknown = || BadStreamArgument::UnknownClaimOption(truncate_for_error(option));
            let mut operand = || words.next().ok_or_else(unknown);
            let mut number = |name| {
                parse_integer(operand()?)
                    .or(Err(BadStreamArgument::InvalidArgument(name, "XCLAIM")))
            };
            match option.to_ascii_lowercase().as_slice() {
                b"force" => self.is_forced = true,
                b"justid" => self.just_id = true,
                b"idle" => self.delivered_at_ms = now_ms.saturating_sub(number("IDLE option")?),
                b"time" => self.delivered_at_ms = number("TIME option")?,
                b"retrycount" => {
                    self.delivery_count = Some(number("RETRYCOUNT option")?).filter(|it| *it >= 0);
                }
                b"lastid" => last = Id::parse(operand()?)?,
                _ => return Err(unknown()),
            }
        }
        if !(0..=now_ms).contains(&self.delivered_at_ms) {
            self.delivered_at_ms = now_ms;
        }
        Ok(last)
    }

    fn is_idle_enough(&self, pending: PendingEntry<'_>) -> bool {
        is_idle_for(pending, self.idle_ms_min, self.caller.now_ms)
    }

    /// Claims the eligible entries among `ids` and writes them to the reply. Returns the other ids.
    /// Also records the consumer as seen. Fails before any change if the reply would be too long.
    fn claim_all(
        &self,
        stream: &mut StreamEditor<'_, '_>,
        ids: &[Id],
        reply: &mut Reply<'_>,
    ) -> Result<Vec<Id>, BadArgument> {
        let mut budget = ReplyBudget::for_delivery(reply, self.caller);
        if self.just_id {
            budget.charge_ids(ids.len())?;
        } else {
            ids.iter().try_for_each(|id| budget.charge_entry(stream.as_stream(), *id))?;
        }
        let (claimed, others): (Vec<_>, _) =
            ids.iter().partition(|id| self.claim_one(stream, **id));
        self.caller.record_seen(stream, !claimed.is_empty());
        if self.just_id {
            write_ids(&claimed, reply);
        } else {
            write_delivered(stream.as_stream(), &claimed, reply);
        }
        Ok(others)
    }

    /// Assigns the entry to the caller if it has been pending long enough, or FORCE adds it, and
    /// updates its delivery time and count. Returns whether it did. A deleted entry is removed from
    /// the pending entries.
    fn claim_one(&self, stream: &mut StreamEditor<'_, '_>, id: Id) -> bool {
        let Self { caller: CallingConsumer { group, consumer, .. }, delivered_at_ms, .. } = *self;
        if stream.as_stream().entry(id).is_none() {
            stream.remove_pending(group, id);
            return false;
        }
        let before = match stream.as_stream().pending(group, id) {
            Some(pending) if self.is_idle_enough(pending) => pending.delivery_count,
            None if self.is_forced => 1,
            _ => return false,
        };
        let delivery_count =
            self.delivery_count.unwrap_or(before.saturating_add((!self.just_id).into()));
        stream.set_pending(group, PendingEntry { id, delivered_at_ms, delivery_count, consumer });
        true
    }
}

/// `key group consumer min-idle-time id [id ...] [option ...]`
pub(super) fn xclaim(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let group = groups::group_of_command(Stream::look_up(call.keyspace, call.key)?, call.args)?;
    let mut claim = ClaimRequest::parse(call, "XCLAIM")?;
    let ids: Vec<_> = call.args.iter().skip(5).map_while(|word| Id::parse(word).ok()).collect();
    let last_delivered = claim.parse_options(call.args.iter().skip(5 + ids.len()))?;
    claim.caller.edit(call.keyspace, call.key, |stream| {
        claim.claim_all(stream, &ids, call.reply)?;
        if last_delivered > group.last_delivered {
            stream.set_group(Group { last_delivered, ..group });
        }
        Ok(())
    })?
}

/// `key group consumer min-idle-time start [COUNT count] [JUSTID]`
pub(super) fn xautoclaim(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    // Redis looks up the key before it parses the arguments.
    events::notify_if_missing(call.keyspace, call.key);
    let mut claim = ClaimRequest::parse(call, "XAUTOCLAIM")?;
    let ids = Id::parse_range(call.args.get(5), b"+")?;
    let (mut words, mut count) = (call.args.iter().skip(6), COUNT_DEFAULT);
    while let Some(option) = words.next() {
        if is_keyword(option, "justid") {
            claim.just_id = true;
        } else {
            let word =
                words.next().filter(|_| is_keyword(option, "count")).ok_or(BadArgument::Syntax)?;
            count = parse_non_negative(word)
                .filter(|it| (1..=COUNT_MAX).contains(it))
                .ok_or(BadStreamArgument::CountNotPositive)?;
        }
    }
    let stream = Stream::look_up(call.keyspace, call.key)?;
    let mut rest =
        stream.pending_in_range(groups::group_of_command(stream, call.args)?.name, None, ids);
    let scanned = rest.by_ref().take(count * ATTEMPTS_PER_CLAIM);
    let found = scanned.filter(|it| claim.is_idle_enough(*it) || stream.entry(it.id).is_none());
    let found: Vec<_> = found.take(count).map(|pending| pending.id).collect();
    call.reply.array(3);
    rest.next().map_or(Id::ZERO, |pending| pending.id).write(call.reply);
    drop(rest);
    let deleted = claim
        .caller
        .edit(call.keyspace, call.key, |it| claim.claim_all(it, &found, call.reply))??;
    write_ids(&deleted, call.reply);
    Ok(())
}

fn write_ids(ids: &[Id], reply: &mut Reply<'_>) {
    reply.array(ids.len());
    for id in ids {
        id.write(reply);
    }
}
