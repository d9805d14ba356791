//! The client on whose behalf a script runs. Its user's permissions apply to each call.
//!
//! A script that is forwarded carries its caller in the `numkeys` argument, after a space. So the
//! leader needs no current user table, and a leader that is too old to check permissions refuses
//! the script. A client cannot name a caller, because its shard accepts only a number there.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};

use piccolo_resp::{Args, Reply};
use piccolo_schema::time::UnixMillis;

use super::ScriptingState;
use crate::Command;
use crate::acl::audit::{Actor, Audit, Refusal};
use crate::acl::{DEFAULT_USER, RuleDefaults, User};

/// The most bytes of rules for which a shard keeps the parsed users.
const CACHED_RULE_BYTES_MAX: usize = 256 << 10;

const NEEDS_DEL_ERROR: &str = "NOPERM In a script, an empty pointer needs the permission for DEL";

/// The user and the address of a script's client.
#[derive(Clone, Debug)]
pub struct Caller {
    /// `None` for a default user that may do everything.
    user: Option<Arc<User>>,
    address: Option<SocketAddr>,
}

impl Default for Caller {
    /// An unknown client, which has no permissions.
    fn default() -> Self {
        static UNKNOWN: LazyLock<Arc<User>> =
            LazyLock::new(|| User::new(b"(unknown)", &RuleDefaults::default()).into());
        Self { user: Some(UNKNOWN.clone()), address: None }
    }
}

impl Caller {
    /// A default user that may do everything. Only its scripts are forwarded without a caller.
    pub const UNRESTRICTED: Self = Self { user: None, address: None };

    /// The client at `address`. Without a `user`, it is a default user that may do everything.
    pub fn new(user: Option<Arc<User>>, address: SocketAddr) -> Self {
        Self { user, address: Some(address) }
    }

    /// Encodes an EVAL or `EVAL_RO` of the script `text`, with the keys and arguments in `args`.
    /// For FCALL, `text` is the name of the function. This caller replaces any that `args` carry.
    pub fn encode_eval(&self, command: &Command, text: &[u8], args: &Args<'_>) -> Vec<u8> {
        let mut body = Vec::with_capacity(text.len() + 256);
        let mut words = Reply::new(&mut body, false);
        words.array(args.len());
        words.bulk(match (command.calls_function(), command.is_write()) {
            (true, _) => args.get(0),
            (_, true) => b"EVAL",
            _ => b"EVAL_RO",
        });
        words.bulk(text);
        let key_count = split_key_count(args.get(2)).0;
        match &self.user {
            Some(user) => {
                let address = self.address.map(|it| it.to_string()).unwrap_or_default();
                let rules = user.encode_permissions();
                words.bulk(&[key_count, address.as_bytes(), &rules].join(&b' '));
            }
            None => words.bulk(key_count),
        }
        args.iter().skip(3).for_each(|word| words.bulk(word));
        body
    }

    pub(super) fn user(&self) -> Option<&User> {
        self.user.as_deref()
    }

    pub(super) fn actor(&self) -> Actor<'_> {
        Actor { user: self.user().map_or(DEFAULT_USER, User::name), address: self.address }
    }

    /// Whether a call of the script passes [`Self::check`].
    #[inline]
    pub(super) fn allows(&self, command: &Command, args: &Args<'_>) -> bool {
        self.user().is_none_or(|it| {
            it.allows(command, args) && it.required_option(command, args).is_none()
        })
    }

    /// Checks a call of the script, and records a refusal.
    #[inline]
    pub(super) fn check(
        &self,
        command: &Command,
        args: &Args<'_>,
        audit: &Audit,
        now: UnixMillis,
    ) -> Result<(), Cow<'static, str>> {
        let Some(user) = self.user().filter(|_| !self.allows(command, args)) else { return Ok(()) };
        user.check(command, args).map_err(|denial| {
            let (actor, client_info) = (self.actor(), self.client_info());
            audit.record_refusal(Refusal { actor, denial, context: "lua", client_info }, now);
            denial.script_error(actor.user)
        })?;
        // Only a client's own command gets the option that spares a key of another type.
        user.required_option(command, args).map_or(Ok(()), |_| Err(NEEDS_DEL_ERROR.into()))
    }

    /// What the leader knows of the client. Parsers of CLIENT INFO require the numeric fields.
    fn client_info(&self) -> String {
        let address = self.address.map(|it| it.to_string()).unwrap_or_default();
        format!(
            "id=0 addr={address} name= age=0 idle=0 db=0 sub=0 psub=0 multi=-1 qbuf=0 qbuf-free=0 \
             argv-mem=0 obl=0 oll=0 omem=0 tot-mem=0 cmd=eval user={}",
            String::from_utf8_lossy(self.actor().user)
        )
    }
}

impl ScriptingState {
    /// The caller that a forwarded script carries; `None` if its permissions cannot be read.
    pub fn caller_of(&mut self, args: &Args<'_>) -> Option<Caller> {
        match split_key_count(args.get(2)).1 {
            Some(encoded) => self.callers.decode(encoded).ok(),
            None => Some(Caller::UNRESTRICTED),
        }
    }
}

/// Splits the `numkeys` argument of a forwarded script into the number and the encoded caller.
pub(super) fn split_key_count(word: &[u8]) -> (&[u8], Option<&[u8]>) {
    let mut parts = word.splitn(2, |byte| *byte == b' ');
    (parts.next().unwrap_or_default(), parts.next())
}

/// The users of recently forwarded scripts, by their rules.
#[derive(Debug, Default)]
pub(super) struct CallerCache {
    users: BTreeMap<Vec<u8>, Arc<User>>,
    rule_bytes: usize,
}

impl CallerCache {
    pub(super) fn decode(&mut self, encoded: &[u8]) -> Result<Caller, &'static str> {
        let mut parts = encoded.splitn(2, |byte| *byte == b' ');
        let address = parts.next().and_then(|it| str::from_utf8(it).ok()?.parse().ok());
        let rules = parts.next().unwrap_or_default();
        if !self.users.contains_key(rules) {
            let user = User::decode(rules).ok_or(crate::MEMBER_TOO_OLD_ERROR)?;
            if self.rule_bytes > CACHED_RULE_BYTES_MAX {
                *self = Self::default();
            }
            self.rule_bytes += rules.len();
            self.users.insert(rules.to_vec(), Arc::new(user));
        }
        Ok(Caller { user: Some(self.users[rules].clone()), address })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resolve;
    use crate::tests::fixture::with_args;

    #[test]
    fn an_unknown_caller_may_run_nothing_even_after_it_is_forwarded() {
        let body = with_args(b"EVAL text 0\n", |args| {
            Caller::default().encode_eval(resolve(args).unwrap(), b"text", args)
        });
        let forwarded = with_args(&body, |args| {
            CallerCache::default().decode(split_key_count(args.get(2)).1.unwrap()).unwrap()
        });
        for caller in [Caller::default(), forwarded] {
            let checked = with_args(b"GET k\n", |args| {
                caller.check(resolve(args).unwrap(), args, &Audit::default(), UnixMillis(0))
            });
            assert!(checked.unwrap_err().contains("no permissions to run the 'get' command"));
        }
    }
}
