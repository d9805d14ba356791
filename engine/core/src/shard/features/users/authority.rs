//! Checks a command again that was admitted earlier, and has not begun.

use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use piccolo_command::acl::{DEFAULT_USER, User};
use piccolo_command::run::execabort_error;
use piccolo_command::script::Caller;
use piccolo_command::{Command, Executor};
use piccolo_resp::Args;
use piccolo_resp::parse::{Limits, Parsed, Parser};

use super::checks::record_refusal;
use crate::shard::clients::reply_order::dependencies::DeferredCommand;
use crate::shard::clients::session::Session;
use crate::shard::context::Context;
use crate::shard::context::users::UserView;
use crate::shard::protocol::step::Step;
use crate::shard::protocol::{Kind, SlotRequest, encode_command, error_reply, with_args};
use crate::simulation::Path;

/// A client's login at the time of a command. It outlives the connection.
#[derive(Clone, Debug)]
pub(crate) struct Authority {
    /// `None` for a default user that may do everything.
    user: Option<Arc<User>>,
    incarnation: u64,
    address: SocketAddr,
    /// The node has closed the connection.
    is_killed: Arc<AtomicBool>,
}

/// What has become of an [`Authority`].
#[derive(Debug)]
pub(crate) enum Standing {
    Unchanged,
    /// The user now has other permissions.
    Changed(Authority),
    /// The node has closed the connection, or the user is deleted.
    Ended,
}

/// The authorities of clients that have closed their connection while a command was waiting.
#[derive(Debug, Default)]
pub(crate) struct OrphanedAuthorities(Vec<Weak<AtomicBool>>);

impl OrphanedAuthorities {
    pub(crate) fn add(&mut self, closed: &Session) {
        let in_use = closed.login.is_killed.as_ref().filter(|it| Arc::strong_count(it) > 1);
        self.0.extend(in_use.map(Arc::downgrade));
    }

    /// For CLIENT KILL, whose filter cannot match a closed connection.
    pub(crate) fn end_all(&mut self) {
        for is_killed in self.0.drain(..).filter_map(|it| it.upgrade()) {
            is_killed.store(true, Relaxed);
        }
    }

    pub(crate) fn remove_unused(&mut self) {
        self.0.retain(|it| it.strong_count() > 0);
    }
}

impl Session {
    pub(crate) fn authority(&mut self) -> Authority {
        let login = &mut self.login;
        Authority {
            user: login.user.clone(),
            incarnation: login.incarnation,
            address: self.info.address,
            is_killed: login.is_killed.get_or_insert_default().clone(),
        }
    }

    /// Ends the authority of the client's commands that have not begun.
    pub(crate) fn end_authority(&self) {
        self.login.is_killed.as_ref().inspect(|is_killed| is_killed.store(true, Relaxed));
    }

    /// Checks the deferred commands against the client's new permissions.
    pub(super) fn check_deferred_commands(&mut self, context: &Context) {
        if !self.replies.has_deferred() {
            return;
        }
        let (authority, mut replies) = (self.authority(), std::mem::take(&mut self.replies));
        let check = Check { authority: &authority, context, session: Some(self), is_exec: false };
        replies.edit_deferred(|deferred| match check.deferred_request(deferred) {
            Ok(Some(request)) => deferred.request = request,
            Ok(None) => {}
            Err(text) => deferred.refusal = Some(error_reply(&text).into()),
        });
        self.replies = replies;
    }
}

impl Authority {
    pub(crate) fn caller(&self) -> Caller {
        Caller::new(self.user.clone(), self.address)
    }

    pub(crate) fn standing(&self, view: &UserView) -> Standing {
        let name = self.user.as_deref().map_or(DEFAULT_USER, User::name);
        let exists = view.table.incarnation_of(name) == Some(self.incarnation);
        let current = view.table.user(name).filter(|_| exists && !self.is_killed.load(Relaxed));
        let Some(current) = current else { return Standing::Ended };
        let user = (name != DEFAULT_USER || !current.is_unrestricted()).then_some(current);
        if have_same_permissions(self.user.as_ref(), user) {
            Standing::Unchanged
        } else {
            Standing::Changed(Self { user: user.cloned(), ..self.clone() })
        }
    }
}

/// Compares the users of two logins.
pub(super) fn have_same_permissions(old: Option<&Arc<User>>, new: Option<&Arc<User>>) -> bool {
    match (old, new) {
        (Some(old), Some(new)) => {
            Arc::ptr_eq(old, new) || old.encode_permissions() == new.encode_permissions()
        }
        (old, new) => old.is_none() && new.is_none(),
    }
}

/// The check of admitted commands against new permissions.
pub(crate) struct Check<'a> {
    pub(crate) authority: &'a Authority,
    pub(crate) context: &'a Context,
    /// For ACL LOG; `None` if the client has gone.
    pub(crate) session: Option<&'a Session>,
    /// The commands are those of an EXEC.
    pub(crate) is_exec: bool,
}

impl Check<'_> {
    /// Returns `encoded` as it would be sent under the new permissions, or the error.
    pub(crate) fn command(&self, command: &Command, encoded: &[u8]) -> Result<Vec<u8>, String> {
        Path::CommandCheckedAgain.count();
        if !matches!(command.executor, Executor::Script(_)) {
            let option = parse(encoded, |args| self.required_option(command, args))?;
            let Some(option) = option else { return Ok(encoded.to_vec()) };
            return Ok(parse(encoded, |args| {
                encode_command(&args.iter().chain([option]).collect::<Vec<_>>())
            }));
        }
        // A script carries its caller's permissions, which hide its number of keys.
        let plain = parse(encoded, |it| Caller::UNRESTRICTED.encode_eval(command, it.get(1), it));
        parse(&plain, |args| {
            self.required_option(command, args)?;
            Ok(self.authority.caller().encode_eval(command, args.get(1), args))
        })
    }

    /// Fails if the command is denied. Else returns the option that it needs and lacks, if any.
    fn required_option(
        &self,
        command: &Command,
        args: &Args<'_>,
    ) -> Result<Option<&'static [u8]>, String> {
        let Some(user) = &self.authority.user else { return Ok(None) };
        if let Err(denial) = user.check(command, args) {
            self.session.inspect(|it| record_refusal(self.context, it, user.name(), denial));
            return Err(if self.is_exec {
                execabort_error(&denial.exec_error())
            } else {
                denial.error(user.name())
            });
        }
        let option = user.required_option(command, args).map(str::as_bytes);
        Ok(option.filter(|option| args.get(args.len() - 1) != *option))
    }

    /// The request that replaces that of a deferred command, unless it is refused already.
    fn deferred_request(
        &self,
        deferred: &DeferredCommand,
    ) -> Result<Option<SlotRequest<'static>>, String> {
        let DeferredCommand { command, ref request, resp3, ref refusal, .. } = *deferred;
        if refusal.is_some() {
            return Ok(None);
        }
        let with_body = |kind, body: Vec<u8>| SlotRequest { kind, body: body.into(), ..*request };
        Ok(Some(match Kind::of(request.kind, &request.body) {
            Kind::Step if let Some(Step::Try(script)) = Step::decode(&request.body) => {
                let script = with_body(script.kind, self.command(command, script.body)?);
                Step::try_in_slot(&script, resp3)
            }
            // The command follows the deletion of its key.
            Kind::Transaction => {
                let deletion = parse(&request.body, |args| {
                    let deletion = piccolo_command::resolve(args).expect("it was dispatched");
                    self.required_option(deletion, args)?;
                    Ok::<_, String>(encode_command(&args.iter().collect::<Vec<_>>()))
                })?;
                let second = self.command(command, after_first_command(&request.body))?;
                with_body(request.kind, [deletion, second].concat())
            }
            _ => with_body(request.kind, self.command(command, &request.body)?),
        }))
    }
}

fn parse<R>(encoded: &[u8], use_args: impl FnOnce(&Args<'_>) -> R) -> R {
    with_args(encoded, use_args).expect("an admitted command is complete")
}

fn after_first_command(body: &[u8]) -> &[u8] {
    match Parser::new(Limits::default()).next(body, 0, &mut Vec::new()) {
        Ok(Parsed::Command { end, .. }) => &body[end..],
        _ => unreachable!("an admitted command is complete"),
    }
}
