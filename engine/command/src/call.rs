//! The calling convention of the handlers for collections, bitmaps and streams.

use piccolo_resp::{Args, Reply};
use piccolo_store::keyspace::{Key, Keyspace};

use super::bad_argument::BadArgument;
use super::key_at;

/// `Ok` if the handler has written its reply. After `Err` it has changed nothing.
pub(crate) type HandlerResult = Result<(), BadArgument>;

/// A handler's context: the arguments, the first of them as a key, the keyspace and the reply.
pub(crate) struct Call<'a, 'k, 'r> {
    pub(crate) args: &'a Args<'a>,
    pub(crate) key: Key<'a>,
    pub(crate) keyspace: &'a mut Keyspace<'k>,
    pub(crate) reply: &'a mut Reply<'r>,
}

/// Runs `run`. If it fails, replaces its partial reply with the error.
#[inline]
pub(crate) fn run_or_write_error<'r>(
    reply: &mut Reply<'r>,
    run: impl FnOnce(&mut Reply<'r>) -> HandlerResult,
) {
    let start = reply.written();
    if let Err(error) = run(reply) {
        reply.truncate(start);
        error.write(reply);
    }
}

/// Runs `handler` with the first argument as its key.
#[inline]
pub(crate) fn run_handler(
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    handler: impl FnOnce(&mut Call<'_, '_, '_>) -> HandlerResult,
) {
    let key = key_at(args, keyspace, 1);
    run_or_write_error(reply, |reply| handler(&mut Call { args, key, keyspace, reply }));
}

/// Builds the `Executor::Slot` of a table row from a handler and its arguments after the [`Call`].
macro_rules! slot {
    ($handler:path $(, $given:expr)*) => {
        $crate::executor::Executor::Slot(|args, keyspace, reply| {
            $crate::call::run_handler(args, keyspace, reply, |call| $handler(call $(, $given)*));
        })
    };
}
pub(crate) use slot;
