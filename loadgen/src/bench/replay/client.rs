//! One recorded client: the state of its connection, and which of its commands may be sent. No I/O.

use std::collections::VecDeque;

use piccolo_resp::client::encode;

use super::accounts::{Accounts, Sent};
use super::codec::ReplayCodec;
use super::command::Role;
use super::file::Recorded;
use crate::link::Link;
use crate::protocol::Answer;

#[derive(Debug, Default)]
pub(super) struct Client {
    pub(super) address: Vec<u8>,
    /// `None` while it has no connection.
    pub(super) link: Option<usize>,
    pub(super) connect_at: u64,
    /// Commands that are due, each with its due time.
    pub(super) unsent: VecDeque<(Recorded, u64)>,
    pub(super) last_used_at: u64,
    pub(super) wait: Wait,
    pub(super) transaction: Transaction,
    pub(super) is_subscriber: bool,
    /// The database that its connection has selected; `None` after a `SELECT` has failed.
    pub(super) database: Option<u32>,
}

/// The reply that its next commands wait for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Wait {
    #[default]
    Nothing,
    /// If the target refused it, the commands would run in another database.
    Select,
    /// With the time since when the recorded client had not been blocked any more.
    Blocked(Option<u64>),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Transaction {
    #[default]
    None,
    Open,
    /// Its connection has broken. The rest must not run outside the transaction.
    Lost,
}

impl Client {
    pub(super) fn new(address: &[u8]) -> Self {
        Self { address: address.to_vec(), database: Some(0), ..Self::default() }
    }

    pub(super) fn is_blocked(&self) -> bool {
        matches!(self.wait, Wait::Blocked(_))
    }

    /// Whether its next command is to be sent, rather than to close its connection.
    pub(super) fn can_send(&self) -> bool {
        self.wait == Wait::Nothing
            && self.unsent.front().is_some_and(|(next, _)| next.role != Role::Close)
    }

    pub(super) fn on_disconnected(&mut self) {
        (self.wait, self.database, self.is_subscriber) = (Wait::Nothing, Some(0), false);
        if self.transaction == Transaction::Open {
            self.transaction = Transaction::Lost;
        }
    }

    /// Ends the wait for a blocking command, which is no latency of the commands behind it.
    pub(super) fn unblock(&mut self, now: u64) {
        self.wait = Wait::Nothing;
        self.unsent.iter_mut().for_each(|(_, due)| *due = now);
    }

    pub(super) fn on_answer(&mut self, role: Role, answer: Answer<'_>, now: u64) {
        match role {
            Role::Blocking => self.unblock(now),
            Role::Select(database) => {
                (self.wait, self.database) =
                    (Wait::Nothing, answer.is_success().then_some(database));
            }
            _ => {}
        }
    }

    /// Counts the due commands of a lost transaction as lost.
    pub(super) fn drop_lost_transaction(&mut self, accounts: &mut Accounts<'_>, now: u64) {
        while self.transaction == Transaction::Lost
            && self.can_send()
            && let Some((recorded, _)) = self.unsent.pop_front()
        {
            accounts.settle_unsent(&recorded, Some(Answer::Lost), now);
            if recorded.role == Role::EndTransaction {
                self.transaction = Transaction::None;
            }
        }
    }

    /// Moves its commands to `link`, up to the first whose reply the others must wait for.
    pub(super) fn enqueue(
        &mut self,
        link: &mut Link<ReplayCodec, Sent>,
        accounts: &mut Accounts<'_>,
        now: u64,
    ) {
        let mut enqueue = |sent: Sent, bytes: &[u8]| {
            let is_subscription = sent.role == Role::Subscription;
            link.enqueue_with(sent, |codec, out| {
                codec.are_subscriptions.push_back(is_subscription);
                codec.has_subscribed |= is_subscription;
                out.extend_from_slice(bytes);
            });
        };
        while self.can_send()
            && let Some((recorded, due)) = self.unsent.pop_front()
        {
            // The recording may have begun after the client's SELECT.
            if self.database != Some(recorded.database) && !matches!(recorded.role, Role::Select(_))
            {
                let (role, mut select) = (Role::Select(recorded.database), Vec::new());
                encode(&["SELECT", &recorded.database.to_string()], &mut select);
                enqueue(Sent { request: None, role, bytes: 0, script: None }, &select);
                self.wait = Wait::Select;
                return self.unsent.push_front((recorded, due));
            }
            let mut sent = Sent::of(&recorded, accounts.operation_named(&recorded.name), due, now);
            match sent.role {
                Role::Blocking if self.transaction == Transaction::Open => sent.role = Role::Plain,
                Role::Blocking => self.wait = Wait::Blocked(None),
                Role::Select(_) => self.wait = Wait::Select,
                Role::Subscription => self.is_subscriber = true,
                Role::BeginTransaction => self.transaction = Transaction::Open,
                Role::EndTransaction => self.transaction = Transaction::None,
                Role::Plain | Role::Load | Role::Close => {}
            }
            enqueue(sent, &recorded.bytes);
            accounts.summary.sent += 1;
        }
    }
}
