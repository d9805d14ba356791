//! The set commands.

use piccolo_resp::number::parse_i64;
use piccolo_store::collection::Kind::Set;

use super::common::{contains, len, remove, scan};
use super::random::{random_elements, spop};
use super::reply_format::ReplyFormat;
use crate::call::{Call, HandlerResult, slot};
use crate::cross_slot::CrossSlotPlan;
use crate::events::{self, Event};
use crate::key_at;
use crate::order::Order;
use crate::row::{Row, commands, tip};

/// Redis returns a set of up to this many integers sorted (its intset encoding,
/// `set-max-intset-entries`), and applications rely on that.
pub(crate) const INTSET_ENTRIES_MAX: usize = 512;

pub(crate) const ROWS: &[Row] = commands! {
    "sadd" -3 [WRITE DENYOOM FAST] (1 1 1) Set "1.0.0" slot!(sadd),
        "Add members to a set",
        key_flags: &["RW insert"], order: Order::PUSH;
    "srem" -3 [WRITE FAST] (1 1 1) Set "1.0.0" slot!(remove, Set),
        "Remove members from a set",
        key_flags: &["RW delete"], order: Order::REMOVAL;
    "scard" 2 [READONLY FAST] (1 1 1) Set "1.0.0" slot!(len, Set),
        "Count the members of a set",
        key_flags: &["RO"];
    "sismember" 3 [READONLY FAST] (1 1 1) Set "1.0.0" slot!(contains, Set),
        "Determine whether a member is in a set",
        key_flags: &["RO"];
    "smismember" -3 [READONLY FAST] (1 1 1) Set "6.2.0" slot!(smismember),
        "Determine which of several members are in a set";
    "smembers" 2 [READONLY] (1 1 1) Set "1.0.0" slot!(smembers),
        "Get all members of a set",
        tips: &[tip::UNORDERED];
    "srandmember" -2 [READONLY] (1 1 1) Set "1.0.0" slot!(random_elements, Set),
        "Get random members",
        tips: &[tip::NONDETERMINISTIC],
        note: "The count must be at least -1000000.";
    "spop" -2 [WRITE FAST] (1 1 1) Set "1.0.0" slot!(spop),
        "Pop random members",
        key_flags: &["RW access delete"], tips: &[tip::NONDETERMINISTIC];
    "smove" 4 [WRITE FAST] (1 2 1) Set "1.0.0" slot!(smove),
        "Move a member from one set to another",
        key_flags: &["RW access delete", "RW insert"], event: Event::MoveMember,
        cross_slot: Some(CrossSlotPlan::MoveMember),
        order: Order::ADDITION;
    "sscan" -3 [READONLY] (1 1 1) Set "2.8.0" slot!(scan, Set, ReplyFormat::NAMES),
        "Iterate over the members of a set",
        tips: &[tip::NONDETERMINISTIC];
};

fn sadd(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let members = call.args.iter().skip(2);
    let new = call.keyspace.alter(call.key, Set, |set| members.filter(|it| set.add(it)).count())?;
    call.reply.count(new);
    Ok(())
}

/// SMEMBERS. A set of up to `INTSET_ENTRIES_MAX` integers is returned in numeric order.
fn smembers(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let set = call.keyspace.collection(call.key, Set)?;
    let are_integers = || set.iter().all(|member| parse_i64(member.name).is_some());
    if !(set.is_large() && set.len() <= INTSET_ENTRIES_MAX && are_integers()) {
        return ReplyFormat::SET.write(set.iter(), call.reply);
    }
    let mut members: Vec<_> = set.iter().collect();
    members.sort_by_cached_key(|member| parse_i64(member.name));
    ReplyFormat::SET.write(members.iter().copied(), call.reply)
}

fn smismember(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let set = call.keyspace.collection(call.key, Set)?;
    call.reply.array(call.args.len() - 2);
    for member in call.args.iter().skip(2) {
        call.reply.integer(set.get(member).is_some().into());
    }
    Ok(())
}

/// `source destination member`
fn smove(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let (destination, member) = (key_at(call.args, call.keyspace, 2), call.args.get(3));
    let source = call.keyspace.collection(call.key, Set)?;
    let is_member = source.get(member).is_some();
    if is_member && destination.bytes != call.key.bytes {
        // Add first, since that step can fail.
        if call.keyspace.alter(destination, Set, |set| set.add(member))? {
            events::notify(call.keyspace, b's', "sadd", destination);
        }
        call.keyspace.alter(call.key, Set, |set| set.remove(member))?;
    } else if !source.is_empty() {
        // Redis checks the destination's type whenever the source exists.
        call.keyspace.collection(destination, Set)?;
    }
    call.reply.integer(is_member.into());
    Ok(())
}
