//! An advisory lock on the target's databases: a subscription to one channel for each. Unlike a
//! key, it ends with the process that holds it.

use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::time::Duration;

use piccolo_resp::client::ServerError;
use piccolo_resp::value;

use crate::deadline::{Deadline, pause};
use crate::import::error::FollowError;
use crate::transfer::error::ImportError;
use crate::transfer::progress::print_line;
use crate::transfer::remote::connection::RetryingConnection;
use crate::transfer::remote::socket::{encode_command, is_error, status_or_error_text};

/// How long a node may take to notice that the previous holder has exited.
const RELEASE_TIME_MAX: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const IN_USE: &str = "is in use by another `piccolo import --follow`: let that one cut over, or \
    stop it first";

pub(crate) struct TargetLock {
    subscriber: RetryingConnection,
    databases: Range<u64>,
    /// Counts this run's subscribers, since a node may not have noticed a lost connection.
    own_channel: Vec<u8>,
    has_warned: bool,
}

impl TargetLock {
    pub(crate) fn acquire(
        connect: impl Fn() -> RetryingConnection,
        databases: Range<u64>,
    ) -> Result<Self, ImportError> {
        let (subscriber, mut target) = (connect(), connect());
        let mut lock =
            Self { subscriber, databases, own_channel: unique_channel(), has_warned: false };
        lock.subscribe()?;
        let is_shared = lock.is_shared(&mut target)?;
        if is_shared { Err(target.address.unusable_error(IN_USE)) } else { Ok(lock) }
    }

    /// Fails if one of these databases is locked.
    pub(crate) fn check_free(
        target: &mut RetryingConnection,
        databases: Range<u64>,
    ) -> Result<(), ImportError> {
        let is_locked = has_other_holder(target, databases, &unique_channel())?;
        if is_locked { Err(target.address.unusable_error(IN_USE)) } else { Ok(()) }
    }

    /// Subscribes again if the connection was lost. If another process has taken the lock
    /// meanwhile, both may have written, so a message on the channels makes that one fail too.
    pub(crate) fn renew(&mut self, target: &mut RetryingConnection) -> Result<(), FollowError> {
        // Only a subscriber gets an array: its pong, or an earlier message.
        let reply = self.subscriber.call(&[b"PING"])?;
        match value::array_items(&reply).and_then(|mut items| value::bulk(items.next()?)) {
            Some(b"message") => {}
            None if self.subscribe()? && self.is_shared(target)? => {
                let publish = |it| encode_command(&[b"PUBLISH", &channel(it), b"shared"]);
                target.call_all(&self.databases.clone().map(publish).collect::<Vec<_>>())?;
            }
            _ => return Ok(()),
        }
        Err(FollowError::SharedTarget)
    }

    fn is_shared(&self, target: &mut RetryingConnection) -> Result<bool, ImportError> {
        has_other_holder(target, self.databases.clone(), &self.own_channel)
    }

    /// Returns whether it has subscribed. A refusal only causes a warning.
    fn subscribe(&mut self) -> Result<bool, ImportError> {
        let channels = self.databases.clone().map(channel).chain([self.own_channel.clone()]);
        let requests = channels.map(|it| encode_command(&[b"SUBSCRIBE", &it]));
        let replies = self.subscriber.call_all(&requests.collect::<Vec<_>>())?;
        let refusal = replies.iter().find(|reply| is_error(reply));
        if let Some(refusal) = refusal
            && !std::mem::replace(&mut self.has_warned, true)
        {
            let why = status_or_error_text(refusal);
            print_line(&format!(
                "warning: the target is not locked, so run no other import: {why}"
            ));
        }
        Ok(refusal.is_none())
    }
}

fn has_other_holder(
    target: &mut RetryingConnection,
    databases: Range<u64>,
    own_channel: &[u8],
) -> Result<bool, ImportError> {
    let channels: Vec<_> = databases.map(channel).collect();
    let mut words = vec![&b"PUBSUB"[..], b"NUMSUB", own_channel];
    words.extend(channels.iter().map(Vec::as_slice));
    let deadline = Deadline::after(RELEASE_TIME_MAX);
    loop {
        let reply = target.call(&words)?;
        if let Some(ServerError::NoPermission { .. }) = ServerError::of_reply(&reply) {
            let why = status_or_error_text(&reply);
            print_line(&format!("warning: cannot tell whether --follow uses the target: {why}"));
        }
        let mut counts =
            value::array_items(&reply).into_iter().flatten().filter_map(value::integer);
        let has_more = counts.next().is_some_and(|own| counts.any(|it| it > own));
        if !has_more || deadline.remaining().is_none() {
            return Ok(has_more);
        }
        pause(POLL_INTERVAL);
    }
}

fn unique_channel() -> Vec<u8> {
    format!("piccolo:import:run-{:x}", RandomState::new().hash_one(())).into_bytes()
}

fn channel(database: u64) -> Vec<u8> {
    format!("piccolo:import:{database}").into_bytes()
}
