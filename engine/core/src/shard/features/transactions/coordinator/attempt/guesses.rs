//! Guesses the reply to a call: the last confirmed one at the same place in its script, or else
//! that to a similar call of its run, or else that for an absent key (`docs/internals/passes.md`,
//! rule 2). Only speed depends on it.

use std::collections::BTreeMap;

use piccolo_command::cross_slot::Copies;
use piccolo_command::script::forwarded_keys;
use piccolo_command::{Executor, Merge};
use piccolo_resp::{Args, Reply};
use piccolo_store::KeyHasher;

use super::budget::{Cost, first_credit};
use super::slot_calls::{Call, SharedReply};
use crate::shard::context::Context;
use crate::shard::protocol::slot_request::is_error;
use crate::shard::protocol::with_args;
use crate::simulation::{Path, WrongGuesses};

const SITES_MAX: usize = 4096;
const REPLY_BYTES_MAX: usize = 1024;
/// A script with more keys probably treats them alike.
const DISTINCT_KEYS_MAX: usize = 32;

/// The hash of a script, its user and database, a command, its length, and its key's place in KEYS.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct CallSite(u64);

/// The hashes of a script and of its user.
pub(super) type ScriptId = [u64; 2];

/// The hashes of a running script with its user, and of its declared keys.
#[derive(Debug)]
pub(crate) struct ScriptKeys {
    hasher: KeyHasher,
    pub(super) script: ScriptId,
    keys: Vec<u64>,
}

impl ScriptKeys {
    pub(crate) fn new(hasher: KeyHasher, user: &[u8], args: &Args<'_>) -> Self {
        let keys = forwarded_keys(args).unwrap_or_default().take(DISTINCT_KEYS_MAX);
        let keys = keys.map(|at| hasher.hash(args.get(at))).collect();
        Self { hasher, script: [args.get(1), user].map(|word| hasher.hash(word)), keys }
    }

    pub(super) fn site_of(&self, Call { body, options }: &Call) -> Option<CallSite> {
        let Self { hasher, script: [script, user], .. } = *self;
        with_args(body, |args| {
            let key = args.iter().nth(1).map(|key| hasher.hash(key));
            let place =
                self.keys.iter().position(|known| Some(*known) == key).unwrap_or(DISTINCT_KEYS_MAX);
            let form = [place as u8, options.database.number(), options.resp3.into()];
            let parts =
                [script, user, hasher.hash(args.get(0)), args.len() as u64, hasher.hash(&form)];
            CallSite(hasher.hash(parts.map(u64::to_le_bytes).as_flattened()))
        })
    }
}

/// The guesses of one shard.
#[derive(Debug, Default)]
pub(crate) struct Guesses {
    replies: BTreeMap<CallSite, SharedReply>,
    /// What the last call of each script has left of its budget.
    credits: BTreeMap<ScriptId, Cost>,
    /// How many replies it has guessed.
    pub(crate) count: usize,
}

impl Guesses {
    pub(super) fn guess(
        &mut self,
        context: &Context,
        site: Option<CallSite>,
        call: &Call,
        similar: Option<SharedReply>,
    ) -> SharedReply {
        Path::GuessedReply.count();
        self.count += 1;
        if call.options.is_unit {
            return b"*0\r\n"[..].into();
        }
        let known = site.and_then(|site| self.replies.get(&site)).cloned();
        let known = known.or(similar.filter(|reply| !is_error(reply)));
        let guess = WrongGuesses::get(self.count).map(Into::into).or(known);
        guess.unwrap_or_else(|| reply_for_absent_key(context, call).into())
    }

    pub(super) fn learn(&mut self, site: CallSite, reply: SharedReply) {
        if self.replies.len() == SITES_MAX {
            self.replies.clear();
        }
        if reply.len() <= REPLY_BYTES_MAX && !is_error(&reply) {
            self.replies.insert(site, reply);
        }
    }

    pub(crate) fn credit_of(&self, keys: &ScriptKeys) -> Cost {
        self.credits.get(&keys.script).copied().unwrap_or_else(|| first_credit(keys.keys.len()))
    }

    pub(super) fn save_credit(&mut self, script: ScriptId, credit: Cost) {
        if self.credits.len() == SITES_MAX {
            self.credits.clear();
        }
        self.credits.insert(script, credit);
    }
}

/// A command that needs memory is not run for this, since it might need much.
fn reply_for_absent_key(context: &Context, Call { body, options }: &Call) -> Vec<u8> {
    let mut bytes = Vec::new();
    let reply = &mut Reply::new(&mut bytes, options.resp3).for_script();
    with_args(body, |args| match piccolo_command::resolve(args) {
        Ok(command) if !command.needs_memory() => {
            Copies::with_settings(context.hasher, &context.command_settings)
                .run(command, args, reply);
        }
        Ok(command)
            if command.name == "set"
                || matches!(command.executor, Executor::Split(_, Merge::Ok)) =>
        {
            reply.ok();
        }
        _ => reply.integer(1),
    });
    bytes
}
