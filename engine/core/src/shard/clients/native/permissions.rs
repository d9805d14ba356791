//! The permissions that native requests need: those of the Redis command with the same effect.

use piccolo_command::acl::{Access, Denial, User};
use piccolo_command::{Command, find};
use piccolo_schema::database::Database;
use piccolo_schema::kv::{Op, Reason, Request};
use piccolo_schema::watch::Poll;

use crate::shard::clients::session::Session;
use crate::shard::context::Context;
use crate::shard::features::users::checks::{Hold, deny, hold_for_lease};

/// The result of checking a request or a poll.
#[derive(Debug)]
pub(super) enum Admission {
    Allowed,
    MustWait,
    Refused(Reason, String),
}

/// Checks the node's lease on its users, and then the permissions with `check`.
#[inline]
pub(super) fn admit<'a>(
    context: &Context,
    session: &mut Session,
    check: impl Fn(&User) -> Result<(), Denial<'a>>,
) -> Admission {
    if !context.users.is_confirmed {
        // A gateway's connection is never idle, so all its requests share one timeout.
        return match hold_for_lease(context, session, true) {
            Hold::Waiting => Admission::MustWait,
            Hold::TimedOut(text) => Admission::Refused(Reason::NotServed, text.to_owned()),
        };
    }
    if let Some(Err(denial)) = context.command_names().map(|it| check(it.unchanged())) {
        return Admission::Refused(Reason::Unauthorised, deny(context, session, denial));
    }
    match session.login.user.as_deref().map(check) {
        Some(Err(denial)) => {
            Admission::Refused(Reason::Unauthorised, deny(context, session, denial))
        }
        _ => Admission::Allowed,
    }
}

#[inline(never)]
pub(super) fn check_request<'a>(
    user: &User,
    database: Database,
    request: &Request<'a>,
) -> Result<(), Denial<'a>> {
    check_database(user, database)?;
    let (name, access) = match request.op {
        Op::Topology => return Ok(()),
        Op::Scan(_) => return user.check_command(command("scan"), b""),
        Op::Get(_) => ("get", Access::READ),
        Op::Set(_) => ("set", Access::WRITE),
        Op::Delete(_) => ("del", Access::WRITE),
        Op::Increment(_) => ("incrby", Access::all()),
        Op::Append(_) => ("append", Access::WRITE),
        Op::Expire { .. } => ("pexpire", Access::WRITE),
    };
    user.check_key(command(name), request.key, access)
}

/// A watcher gets the values of all keys with its prefix.
pub(super) fn check_poll<'a>(user: &User, poll: &'a Poll) -> Result<(), Denial<'a>> {
    check_database(user, poll.database)?;
    user.check_prefix(command("get"), &poll.prefix)
}

fn check_database(user: &User, database: Database) -> Result<(), Denial<'static>> {
    if database == Database::FIRST {
        return Ok(());
    }
    user.check_command(command("select"), database.to_string().as_bytes())
}

fn command(name: &str) -> &'static Command {
    find(name.as_bytes()).expect("the command table has it")
}
