//! `MSETEX numkeys key value [key value ...] [NX | XX] [expiry]`

use std::ops::Range;

use piccolo_resp::Args;
use piccolo_schema::time::UnixMillis;

use super::put_unless_expired;
use crate::arguments::parse_non_negative;
use crate::bad_argument::BadArgument;
use crate::call::{Call, HandlerResult};
use crate::key_at;
use crate::key_spec::KeySpec;
use crate::options::{Condition, Expiry, Options};

/// The parsed arguments of MSETEX.
#[derive(Debug)]
pub struct MultiSet {
    /// How many of the keys must exist: none for NX, all for XX.
    pub existing_keys_required: Option<usize>,
    /// The argument indices of the keys and values.
    pairs: Range<usize>,
    expiry: Expiry,
}

impl MultiSet {
    /// Checks all arguments, before the command is split by slot.
    ///
    /// # Errors
    ///
    /// The error reply for the client.
    pub fn parse_across_slots(args: &Args<'_>, now: UnixMillis) -> Result<Self, String> {
        Self::parse(args, now).map_err(|error| error.to_string())
    }

    /// The words of the expiry option. The time is absolute, so that all slots use the same.
    pub fn expiry_option(&self) -> Vec<String> {
        match self.expiry {
            Expiry::At(time) => vec!["PXAT".into(), time.0.to_string()],
            Expiry::Keep => vec!["KEEPTTL".into()],
            Expiry::Unspecified | Expiry::Never => Vec::new(),
        }
    }

    fn parse(args: &Args<'_>, now: UnixMillis) -> Result<Self, BadArgument> {
        let count = parse_non_negative(args.get(1))
            .filter(|count| (1..=i32::MAX as usize).contains(count))
            .ok_or(BadArgument::InvalidKeyCount)?;
        let pairs = KeySpec::COUNTED_PAIRS.movable_range(args).ok_or(BadArgument::Syntax)?;
        let Options { condition, expiry, .. } = Options::parse_msetex(args, pairs.end, now)?;
        let existing_keys_required = match condition {
            Condition::Missing => Some(0),
            Condition::Present => Some(count),
            _ => None,
        };
        Ok(Self { existing_keys_required, pairs, expiry })
    }
}

/// Whether the command has KEEPTTL.
pub(crate) fn keeps_expiry(args: &Args<'_>) -> bool {
    MultiSet::parse(args, UnixMillis(0)).is_ok_and(|set| set.expiry == Expiry::Keep)
}

pub(crate) fn msetex(Call { args, keyspace, reply, .. }: &mut Call<'_, '_, '_>) -> HandlerResult {
    let MultiSet { existing_keys_required, pairs, expiry } = MultiSet::parse(args, keyspace.now())?;
    let keys = pairs.step_by(2);
    let existing = keys.clone().filter(|at| keyspace.get(key_at(args, keyspace, *at)).is_some());
    if existing_keys_required.is_some_and(|required| existing.count() != required) {
        reply.integer(0);
        return Ok(());
    }
    for at in keys {
        let key = key_at(args, keyspace, at);
        let expires = match expiry {
            Expiry::At(time) => Some(time),
            Expiry::Keep => keyspace.get(key).and_then(|entry| entry.expires),
            Expiry::Unspecified | Expiry::Never => None,
        };
        put_unless_expired(key, args.get(at + 1), expires, keyspace);
    }
    reply.integer(1);
    Ok(())
}
