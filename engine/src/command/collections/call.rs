//! What the handler of a command on a collection is given, and how it fails.

use crate::command::bad_argument::BadArgument;
use crate::command::key_at;
use crate::keyspace::{Key, Keyspace};
use crate::resp::{Args, Reply};

/// A handler has replied, or has changed nothing.
pub(in crate::command) type Outcome = Result<(), BadArgument>;

/// One command whose first argument is a key.
pub(in crate::command) struct Call<'a, 'k, 'r> {
    pub(in crate::command) args: &'a Args<'a>,
    pub(in crate::command) key: Key<'a>,
    pub(in crate::command) keyspace: &'a mut Keyspace<'k>,
    pub(in crate::command) reply: &'a mut Reply<'r>,
}

/// Has `handler` reply, or replies its error in place of what it has begun.
#[inline]
pub(in crate::command) fn answer(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    handler: impl FnOnce(&mut Call<'_, '_, '_>) -> Outcome,
) {
    let (key, start) = (key_at(args, keyspace, 1), reply.written());
    if let Err(error) = handler(&mut Call { args, key, keyspace, reply }) {
        reply.take_back(start);
        error.write(reply);
    }
}

/// The place of a row: a handler, and what it is given behind the [`Call`].
macro_rules! slot {
    ($handler:path $(, $given:expr)*) => {
        $crate::command::spec::Place::Slot(|args, keyspace, reply| {
            use $crate::command::collections::call::answer;
            answer(args, keyspace, reply, |call| $handler(call $(, $given)*));
        })
    };
}
pub(in crate::command) use slot;
