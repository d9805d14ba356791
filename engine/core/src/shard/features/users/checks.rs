//! The checks before a client's command runs: the node's lease on its users, the permissions, and
//! busy scripts.

use piccolo_command::acl::audit::{Actor, Refusal};
use piccolo_command::acl::{Denial, User};
use piccolo_command::run::execabort_error;
use piccolo_command::script::gauges::ScriptKind;
use piccolo_command::spec::{Flags, Group};
use piccolo_command::{Command, Executor, SessionCommand, glob, secrets};
use piccolo_resp::{Args, Span};
use piccolo_schema::time::Moment;

use crate::shard::clients::client_list::own_client_list_line;
use crate::shard::clients::dispatch::Invocation;
use crate::shard::clients::session::{Pause, Session};
use crate::shard::context::Context;
use crate::shard::features::transactions::queue::WatchList;
use crate::shard::protocol::encode_command;

pub(crate) const UNCONFIRMED_USERS_ERROR: &str = "CLUSTERDOWN this node cannot confirm its users \
    with a majority of their voters. Nothing was changed; see `piccolo status`.";

/// The state of a command that waits for the lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Hold {
    /// The client is paused, and the command is parsed again later.
    Waiting,
    /// The command gets this error.
    TimedOut(&'static str),
}

/// Why a command does not run now.
#[derive(Debug)]
pub(crate) enum Obstacle {
    MustWait,
    Refused(String),
}

/// Whether a user may run a command with keys as it is. The arguments come in parts, so that the
/// fast path can keep its [`Args`] in registers.
#[inline(never)]
pub(crate) fn allows(user: &User, command: &Command, input: &[u8], spans: &[Span]) -> bool {
    #[inline(never)]
    fn allows_by_any_rule(user: &User, command: &Command, input: &[u8], spans: &[Span]) -> bool {
        let args = &Args::new(input, spans);
        user.allows(command, args) && user.required_option(command, args).is_none()
    }
    let key = spans
        .get(1)
        .and_then(|it| input.get(it.start as usize..it.start as usize + it.bytes as usize));
    key.is_some_and(|key| user.allows_by_first_prefix(command, key))
        || allows_by_any_rule(user, command, input, spans)
}

/// Checks a RESP command. A refused EXEC discards its transaction.
#[inline(never)]
pub(crate) fn check_command(
    context: &Context,
    session: &mut Session,
    call: &Invocation<'_>,
) -> Result<(), Obstacle> {
    let Invocation { command, ref args, .. } = *call;
    if session.is_at_sentinel_port && !is_sentinel_command(command) {
        return Err(Obstacle::Refused(format!(
            "ERR unknown command '{}' at the Sentinel port: use the client port",
            command.name
        )));
    }
    let is_exec = matches!(command.executor, Executor::Session(SessionCommand::Exec));
    let text = if !context.users.is_confirmed && needs_lease(context, session, call) {
        match hold_for_lease(context, session, !call.following_input.is_empty()) {
            Hold::Waiting => return Err(Obstacle::MustWait),
            Hold::TimedOut(text) => text.to_owned(),
        }
    } else if !session.authenticated && !command.flags.contains(Flags::NO_AUTH) {
        "NOAUTH Authentication required.".to_owned()
    } else if let Some(user) = session.login.user.as_ref().filter(|it| !it.allows(command, args))
        && let Err(denial) = user.check(command, args)
    {
        deny(context, session, denial)
    } else if is_exec && let Some(text) = check_queued_commands(context, session) {
        text
    } else if !context.skips_checks
        && let Some(text) = busy_error(context, call)
    {
        // The script may be this client's own, which must not fail the rest of its pipeline.
        if !session.replies.is_empty() {
            session.pause = Pause::UntilAnswered;
            return Err(Obstacle::MustWait);
        }
        text
    } else if let Some(kind) = context.blocking_script
        && session.transaction.is_none()
        && command.name == "shutdown"
    {
        // The real shard runs the command once the script has been rolled back.
        context.own_shared_counters().scripts.kill_kind(kind);
        return Err(Obstacle::MustWait);
    } else {
        return Ok(());
    };
    if is_exec {
        (session.transaction, session.watched) = (None, WatchList::default());
    }
    Err(Obstacle::Refused(if is_exec { execabort_error(&text) } else { text }))
}

/// Whether the Sentinel port has this command.
#[cold]
fn is_sentinel_command(command: &Command) -> bool {
    const NAMES: &str = "auth client command hello info ping psubscribe punsubscribe quit reset \
        role sentinel subscribe unsubscribe";
    NAMES.split(' ').any(|name| command.name.split('|').next() == Some(name))
}

/// The error while a script is busy. With several scripts, each can still be killed.
#[cold]
fn busy_error(context: &Context, call: &Invocation<'_>) -> Option<String> {
    if let Some(kind) = context.blocking_script {
        return (!runs_in_blocked_shard(kind, call)).then(|| kind.busy_error());
    }
    let kinds: Vec<_> = context.busy_scripts().collect();
    let is_allowed = kinds.iter().any(|kind| kind.allows_while_busy(call.command));
    kinds.first().filter(|_| !is_allowed).map(|kind| kind.busy_error())
}

/// Whether a command is exempt from BUSY, and needs neither slots nor messaging.
fn runs_in_blocked_shard(
    kind: ScriptKind,
    Invocation { command, args, .. }: &Invocation<'_>,
) -> bool {
    if command.name == "shutdown" {
        let words = || args.iter().skip(1).map(<[u8]>::to_ascii_lowercase);
        return words().any(|it| it == b"nosave")
            && words().all(|it| matches!(&it[..], b"nosave" | b"now" | b"force"));
    }
    kind.allows_while_busy(command) && command.keys.first == 0 && command.messaging().is_none()
}

/// The error if the user has lost a permission since a command was queued.
fn check_queued_commands(context: &Context, session: &Session) -> Option<String> {
    let user = session.login.user.as_ref()?;
    session.transaction.as_ref()?.commands.iter().find_map(|queued| {
        queued.with_args(|args| {
            let denial = user.check(queued.command, args).err()?;
            record_refusal(context, session, user.name(), denial);
            Some(denial.exec_error())
        })
    })
}

/// Without the lease, a client can still manage its connection and ask for another node. Before the
/// node enters its cluster, a client can also inspect and configure it. But its user may have been
/// deleted, and must not get access that outlasts the login.
fn needs_lease(context: &Context, session: &Session, call: &Invocation<'_>) -> bool {
    let command = call.command;
    let is_about_connection = matches!(command.group, Group::Connection | Group::Cluster)
        && !command.name.ends_with("keysinslot")
        && !command.flags.contains(Flags::ADMIN)
        && command.messaging().is_none();
    if command.flags.contains(Flags::NO_AUTH) {
        false
    } else if !session.authenticated {
        session.login.may_become_authenticated(&context.users)
    } else if is_about_connection || command.sentinel().is_some() {
        false
    } else if command.flags.contains(Flags::LOADING) {
        let is_about_node =
            command.keys.first == 0 && command.acl().is_none() && command.messaging().is_none();
        context.users.has_members
            || !is_about_node
            || gives_access(context, call) && !session.login.knows_node_password(&context.users)
    } else {
        // Such a node refuses the command with LOADING.
        !context.is_loading_from_disk()
    }
}

/// Whether a command reveals the node's password, or changes which clients the node admits.
fn gives_access(context: &Context, call: &Invocation<'_>) -> bool {
    let mut words = call.args.iter().skip(2).map(<[u8]>::to_ascii_lowercase);
    match call.command.name {
        "config|get" if context.settings.password.is_some() => {
            words.any(|pattern| glob::matches(&pattern, b"requirepass"))
        }
        "config|set" => {
            words.step_by(2).any(|name| secrets::is_setting(&name) || name == b"protected-mode")
        }
        _ => false,
    }
}

/// The command with the option that its user's permissions require, if they require one.
#[inline]
pub(crate) fn restricted_command(session: &Session, call: &Invocation<'_>) -> Option<Vec<u8>> {
    let option = session.login.user.as_ref()?.required_option(call.command, &call.args)?;
    Some(encode_command(&call.args.iter().chain([option.as_bytes()]).collect::<Vec<_>>()))
}

impl Context {
    /// Whether a command that has waited for the lease `since` then may wait longer.
    pub(crate) fn may_await_users(&self, since: Moment) -> bool {
        self.now.moment.since(since) < self.users.wait_max && self.shutdown_began_at.is_none()
    }
}

/// Pauses a client until the node has the lease, unless the client has waited too long. The
/// commands of a pipeline share one timeout.
pub(crate) fn hold_for_lease(context: &Context, session: &mut Session, has_next: bool) -> Hold {
    if context.may_await_users(*session.login.held_since.get_or_insert(context.now.moment)) {
        session.pause = Pause::UntilUnpaused;
        return Hold::Waiting;
    }
    session.login.held_since.take_if(|_| !has_next);
    Hold::TimedOut(if context.users.has_members {
        UNCONFIRMED_USERS_ERROR
    } else {
        "CLUSTERDOWN this node has not joined a cluster yet, or waits for members after an outage. \
         Nothing was changed; see `piccolo status`."
    })
}

/// Records that the client's user lacks a permission, and returns the error for the client.
pub(crate) fn deny(context: &Context, session: &Session, denial: Denial<'_>) -> String {
    record_refusal(context, session, session.login.user_name(), denial);
    denial.error(session.login.user_name())
}

#[cold]
pub(super) fn record_refusal(
    context: &Context,
    session: &Session,
    user: &[u8],
    denial: Denial<'_>,
) {
    let refusal = Refusal {
        actor: Actor { user, ..session.actor() },
        denial,
        context: if session.transaction.is_some() { "multi" } else { "toplevel" },
        client_info: own_client_list_line(session, context.now.moment),
    };
    context.users.shared.audit.record_refusal(refusal, context.now.wall);
}
