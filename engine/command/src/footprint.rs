//! The keys that a request may read or write, which a transaction has to lock.

use piccolo_resp::{Args, Parsed};
use piccolo_schema::link::RequestKind;
use piccolo_schema::shard_message::Transfer;

use crate::cross_slot::CrossSlotPlan;
use crate::run::request_parser;
use crate::spec::{Flags, Group};
use crate::{Command, Executor};

/// What a request touches in its slot. A key stands for that name in every database.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Footprint<'a> {
    /// Only these keys.
    Keys(Vec<&'a [u8]>),
    /// Possibly keys that it does not name.
    WholeSlot,
}

impl<'a> Footprint<'a> {
    /// The footprint of the commands in `body`.
    pub fn of(kind: RequestKind, body: &'a [u8]) -> Self {
        if let Some(keys) = (kind == RequestKind::Sweep).then(|| Transfer::keys_in(body)).flatten()
        {
            return Self::Keys(keys);
        }
        let (mut parser, mut at) = (request_parser(kind == RequestKind::Sweep), 0);
        let (mut spans, mut keys) = (Vec::new(), Vec::new());
        while let Ok(Parsed::Command { end, .. }) = parser.next(body, at, &mut spans) {
            let args = Args::new(body, &spans);
            let of_client = || crate::resolve(&args).ok().filter(|_| kind != RequestKind::Sweep);
            let internal = || crate::find_internal(args.get(0));
            match of_client().or_else(internal).filter(|it| it.arity_ok(args.len())) {
                Some(command) if has_unnamed_keys(command, &args) => return Self::WholeSlot,
                Some(command) => keys.extend(command.keys(&args).map(|index| {
                    let span = args.span(index);
                    &body[span.start as usize..][..span.bytes as usize]
                })),
                None => {}
            }
            spans.clear();
            at = end;
        }
        Self::Keys(keys)
    }
}

/// Whether the command may touch keys that are not among its arguments, as a script may.
fn has_unnamed_keys(command: &Command, args: &Args<'_>) -> bool {
    match command.executor {
        Executor::Script(_) | Executor::Sweep(_) => true,
        _ if command.flags.contains(Flags::SWAPS_DATABASES) => true,
        _ if command.cross_slot() == Some(CrossSlotPlan::Sort) => {
            args.iter().skip(2).any(|word| word.contains(&b'*'))
        }
        // IN only selects a database.
        _ => command.group == Group::Internal && command.keys.first == 0 && command.name != "in",
    }
}

#[cfg(test)]
mod tests {
    use piccolo_resp::Reply;

    use super::*;

    fn encode(lines: &[&str]) -> Vec<u8> {
        let mut body = Vec::new();
        for line in lines {
            let mut words = Reply::new(&mut body, false);
            words.array(line.split(' ').count());
            line.split(' ').for_each(|word| words.bulk(word.as_bytes()));
        }
        body
    }

    #[test]
    fn a_transaction_touches_its_watched_keys_and_those_of_its_commands() {
        let body = encode(&["EXPECT w 1", "IN 2", "RENAME a b", "SORT c STORE d", "PUBLISH e f"]);
        let keys = [b"w", b"a", b"b", b"c", b"d"].map(|key| &key[..]).into();
        assert_eq!(Footprint::of(RequestKind::Unit, &body), Footprint::Keys(keys));
    }

    #[test]
    fn a_command_that_finds_its_own_keys_touches_the_whole_slot() {
        use RequestKind::{Command, Sweep};
        for (kind, line) in [
            (Command, "EVAL x 1 a"),
            (Command, "SORT a BY {a}*"),
            (Command, "FLUSHDB"),
            (Command, "SWAPDB 0 1"),
            (Sweep, "SLOT.KEYS *"),
            (Sweep, "GATHER.READ 0 SUNION a"),
        ] {
            assert_eq!(Footprint::of(kind, &encode(&[line])), Footprint::WholeSlot, "{line}");
        }
    }
}
