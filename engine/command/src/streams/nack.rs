//! XNACK: pending entries lose their consumer, and can be claimed without waiting.

use piccolo_resp::Args;

use super::delete::counted_ids;
use super::groups;
use super::id::Id;
use super::layout::{PendingEntry, edit_groups};
use super::reply_budget::ReplyBudget;
use crate::arguments::{is_keyword, match_keyword};
use crate::bad_argument::streams::{BadStreamArgument, truncate_for_error};
use crate::bad_argument::{BadArgument, parse_integer};
use crate::call::{Call, HandlerResult};

/// What happens to an entry's delivery count.
#[derive(Clone, Copy)]
enum CountChange {
    Decrement,
    Keep,
    Set(i64),
}

struct NackRequest {
    ids: Vec<Id>,
    change: CountChange,
    /// FORCE: also releases entries that are not pending.
    is_forced: bool,
}

impl NackRequest {
    fn parse(args: &Args<'_>) -> Result<Self, BadArgument> {
        use CountChange::{Decrement, Keep, Set};
        let modes = [("silent", Decrement), ("fail", Keep), ("fatal", Set(i64::MAX))];
        let mut change =
            match_keyword(args.get(3), modes).or(Err(BadStreamArgument::InvalidNackMode))?;
        let (mut indices, mut is_forced, mut at) = (None, false, 4);
        while at < args.len() {
            let (option, has_operand) = (args.get(at), at + 1 < args.len());
            if is_keyword(option, "ids") && has_operand {
                let range = counted_ids(args, at + 1, "numids")?;
                at = indices.insert(range.ok_or(BadStreamArgument::TooFewNackIds)?).end;
            } else if is_keyword(option, "retrycount") && has_operand {
                let count @ 0.. = parse_integer(args.get(at + 1))? else {
                    return Err(BadStreamArgument::NegativeRetryCount.into());
                };
                (change, at) = (Set(count), at + 2);
            } else if is_keyword(option, "force") {
                (is_forced, at) = (true, at + 1);
            } else {
                return Err(BadStreamArgument::UnknownNackOption(truncate_for_error(option)).into());
            }
        }
        let indices = indices.ok_or(BadStreamArgument::MissingNackIds)?;
        Ok(Self { ids: Id::parse_all(indices.map(|at| args.get(at)))?, change, is_forced })
    }
}

/// `key group SILENT | FAIL | FATAL IDS count id [id ...] [RETRYCOUNT count] [FORCE]`
pub(super) fn xnack(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let now_ms = call.keyspace.now().0 as i64;
    edit_groups(call.keyspace, call.key, |stream| {
        let group = groups::group_of_command(stream.as_stream(), call.args)?.name;
        let NackRequest { ids, change, is_forced } = NackRequest::parse(call.args)?;
        let caller = groups::CallingConsumer { group, consumer: b"", now_ms };
        let charged = ReplyBudget::for_delivery(call.reply, caller).charge_ids(ids.len());
        charged.or(Err(BadStreamArgument::TooManyNackIds))?;
        let mut released_count = 0;
        for id in ids {
            let before = match stream.as_stream().pending(group, id) {
                Some(pending) => pending.delivery_count,
                None if is_forced && stream.as_stream().entry(id).is_some() => 0,
                None => continue,
            };
            let delivery_count = match change {
                CountChange::Decrement => before.max(1) - 1,
                CountChange::Keep => before,
                CountChange::Set(count) => count,
            };
            stream.set_pending(group, PendingEntry::released(id, delivery_count, now_ms));
            released_count += 1;
        }
        call.reply.count(released_count);
        Ok(())
    })?
}
