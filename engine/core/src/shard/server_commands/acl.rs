//! The ACL command.

use piccolo_command::acl::{AclCommand, replies};
use piccolo_resp::{Args, Reply, number};

use super::client::wrong_arguments;
use super::config::is_redis_server;
use super::dispatch::ServerCommandCall;
use crate::register::Origin;
use crate::shard::features::registers::Register;
use crate::users::{Change, SharedUsers};

/// The number of entries that ACL LOG returns without a count (source: redis).
const LOG_ENTRIES_DEFAULT: i64 = 10;
/// The longest change. It waits in a queue, outside the memory budget of its client.
const CHANGE_BYTES_MAX: usize = 128 << 10;

impl ServerCommandCall<'_> {
    /// Runs a subcommand. Returns false if it must wait for earlier commands.
    pub(crate) fn acl(&mut self, which: AclCommand, args: &Args<'_>) -> bool {
        let words = |first| args.iter().skip(first).map(<[u8]>::to_vec);
        let bytes: usize = args.iter().map(|word| word.len() + 8).sum();
        let view = &self.env.context.users;
        match which {
            AclCommand::SetUser | AclCommand::DelUser if bytes > CHANGE_BYTES_MAX => {
                self.send_error("ERR a change of users is limited to 128 KiB: split it");
            }
            AclCommand::SetUser => return self.set_user(args.get(2), words(3).collect()),
            AclCommand::DelUser => return self.propose(Change::DelUsers(words(2).collect())),
            AclCommand::Load => {
                let defaults = view.defaults.clone();
                return self
                    .change_users(Register::Users, |users, origin| users.load(origin, defaults));
            }
            AclCommand::Save => {
                // A cluster's configured password stays out of the file, so that it can be rotated.
                let is_saved = is_redis_server(&self.env.context) || view.has_new_node_password();
                let passwords = is_saved.then(|| view.defaults.node_passwords.clone());
                return self.change_users(Register::UserFile, |users, origin| {
                    users.save(origin, passwords)
                });
            }
            _ => self.send_answer(|call, reply| call.answer_acl_query(which, args, reply)),
        }
        true
    }

    /// Answers a subcommand that changes no user. These may also run in a transaction.
    pub(super) fn answer_acl_query(
        &self,
        which: AclCommand,
        args: &Args<'_>,
        reply: &mut Reply<'_>,
    ) {
        use AclCommand as C;
        let (view, argument) = (&self.env.context.users, args.iter().nth(2));
        let (users, node_passwords) = (view.table.users(), &view.defaults.node_passwords);
        let named_user = argument.and_then(|name| view.table.user(name)).map(AsRef::as_ref);
        match which {
            C::Cat | C::GenPass | C::Log if args.len() > 3 => {
                reply.error(&wrong_arguments(args, "ACL"));
            }
            C::Cat => replies::cat(argument, reply),
            C::DryRun => replies::dry_run(named_user, args, reply),
            C::GenPass => match view.secure_random {
                Some(random) => replies::generate_password(argument, random, reply),
                None => reply.error("ERR this node has no source of random numbers"),
            },
            C::GetUser => replies::get_user(named_user, node_passwords, reply),
            C::List => replies::write_list(users.map(|user| user.line(node_passwords)), reply),
            C::Log => self.acl_log(argument, reply),
            C::Users => replies::write_list(users.map(|user| user.name()), reply),
            C::WhoAmI => reply.bulk_or_null(self.session().map(|it| it.login.user_name())),
            C::SetUser | C::DelUser | C::Load | C::Save => {
                reply.error("ERR Command not allowed inside a transaction");
            }
        }
    }

    fn acl_log(&self, argument: Option<&[u8]>, reply: &mut Reply<'_>) {
        let (audit, now) = (&self.env.context.users.shared.audit, self.env.context.now.wall);
        if argument.is_some_and(|word| word.eq_ignore_ascii_case(b"reset")) {
            audit.log().clear();
            self.audit("acl-log-reset", b"");
            return reply.ok();
        }
        match argument.map_or(Some(LOG_ENTRIES_DEFAULT), number::parse_i64) {
            Some(count) => audit.log().write(count.max(0) as usize, now, reply),
            None => reply.error("ERR value is not an integer or out of range"),
        }
    }

    pub(super) fn set_user(&mut self, name: &[u8], rules: Vec<Vec<u8>>) -> bool {
        let defaults = self.env.context.users.defaults.clone();
        self.propose(Change::SetUser { name: name.to_vec(), rules, defaults })
    }

    fn propose(&mut self, change: Change) -> bool {
        self.change_users(Register::Users, |users, origin| {
            users.with_replica(|replica| replica.propose(change, origin));
            Ok(())
        })
    }

    pub(super) fn change_users(
        &mut self,
        register: Register,
        submit: impl FnOnce(&SharedUsers, Origin) -> Result<(), &'static str>,
    ) -> bool {
        self.clients.change_register(self.slots, self.env, self.connection_id, register, submit)
    }
}
