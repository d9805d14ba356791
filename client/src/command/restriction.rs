//! The commands that cannot run on a connection that other callers use too.

const BLOCKING_COMMANDS: &str = "BLMOVE BLMPOP BLPOP BRPOP BRPOPLPUSH BZMPOP BZPOPMAX BZPOPMIN";
const STREAM_READ_COMMANDS: &str = "XREAD XREADGROUP";
const STATEFUL_COMMANDS: &str =
    "AUTH CLIENT DISCARD EXEC HELLO MULTI QUIT RESET SELECT UNWATCH WATCH";
const STREAMING_COMMANDS: &str =
    "MONITOR PSUBSCRIBE PSYNC PUNSUBSCRIBE SSUBSCRIBE SUBSCRIBE SUNSUBSCRIBE SYNC UNSUBSCRIBE";

/// Why a command needs a connection of its own.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Restriction {
    /// It may wait beyond the caller's timeout, and an element that it then pops is lost.
    Blocks,
    /// As [`Self::Blocks`], because of its option `BLOCK`.
    HasBlockOption,
    /// It uses or changes the state of its connection.
    Stateful,
    /// Replies no longer correspond to commands one to one.
    UnpairedReplies,
}

impl Restriction {
    /// The restriction of the command `name` with `args`, if it has one.
    pub fn of(name: &[u8], args: &[impl AsRef<[u8]>]) -> Option<Self> {
        let is_in = |names: &str| {
            names.split(' ').any(|listed| listed.as_bytes().eq_ignore_ascii_case(name))
        };
        let has_subcommand =
            |word| args.first().is_some_and(|arg| arg.as_ref().eq_ignore_ascii_case(word));
        if is_in(BLOCKING_COMMANDS) {
            Some(Self::Blocks)
        } else if is_in(STREAM_READ_COMMANDS) {
            has_block_option(args).then_some(Self::HasBlockOption)
        } else if is_in(STREAMING_COMMANDS) || is_in("CLIENT") && has_subcommand(b"REPLY") {
            Some(Self::UnpairedReplies)
        } else {
            is_in(STATEFUL_COMMANDS).then_some(Self::Stateful)
        }
    }
}

/// Whether the arguments of `XREAD` or `XREADGROUP` have the option `BLOCK`. A group, a consumer or
/// a stream may have the name of an option.
fn has_block_option(args: &[impl AsRef<[u8]>]) -> bool {
    let mut args = args.iter().map(AsRef::as_ref);
    while let Some(option) = args.next().filter(|arg| !arg.eq_ignore_ascii_case(b"STREAMS")) {
        if option.eq_ignore_ascii_case(b"BLOCK") {
            return true;
        }
        if option.eq_ignore_ascii_case(b"GROUP") {
            args.nth(1);
        }
    }
    false
}
