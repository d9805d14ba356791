//! LMPOP and ZMPOP: `numkeys key [key ...] end [COUNT count]`.

use super::counts::positive;
use super::refusal::{Outcome, Refusal, SYNTAX, or_refuse};
use crate::command::collections::arguments::{End, is, one_of};
use crate::command::collections::listing::Form;
use crate::command::collections::pop;
use crate::command::key_at;
use crate::command::key_spec::counted;
use crate::keyspace::Keyspace;
use crate::resp::{Args, Reply};
use crate::store::collection::Kind;

pub(super) fn lmpop(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    or_refuse(reply, |reply| pop_first(Kind::List, args, keyspace, reply));
}

pub(super) fn zmpop(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    or_refuse(reply, |reply| pop_first(Kind::SortedSet, args, keyspace, reply));
}

fn pop_first(
    kind: Kind,
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
) -> Outcome {
    positive(args.get(1), "numkeys")?;
    let keys = counted(args, 1).ok_or(SYNTAX)?;
    let mut options = args.iter().skip(keys.end);
    let end = options.next().ok_or(SYNTAX)?;
    let (end, form) = match kind {
        Kind::List => (End::of_list(end)?, Form::NAMES),
        _ => (one_of(end, [("min", End::Head), ("max", End::Tail)])?, Form::SCORED_PAIRS),
    };
    let count = count(options)?;
    for index in keys {
        let key = key_at(args, keyspace, index);
        if !keyspace.collection(key, kind)?.is_empty() {
            reply.array(2);
            reply.bulk(key.bytes);
            keyspace.alter(key, kind, |editor| pop::several(editor, end, count, form, reply))??;
            return Ok(());
        }
    }
    reply.null_array();
    Ok(())
}

/// `[COUNT count]`
fn count<'a>(mut words: impl Iterator<Item = &'a [u8]>) -> Result<usize, Refusal> {
    let Some(option) = words.next() else { return Ok(1) };
    let count = positive(words.next().filter(|_| is(option, "count")).ok_or(SYNTAX)?, "count")?;
    if words.next().is_some() { Err(SYNTAX) } else { Ok(count) }
}
