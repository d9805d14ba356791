//! An advisory lock on the target's databases: a subscription to one channel for each. Unlike a
//! key, it ends with the process that holds it.

use std::ops::Range;
use std::time::Duration;

use piccolo_resp::value;

use crate::deadline::{Deadline, pause};
use crate::import::connection::RetryingConnection;
use crate::import::error::ImportError;
use crate::import::progress::print_line;
use crate::import::sides::Sides;
use crate::import::socket::{encode_command, error_code, status_or_error_text};

/// How long a node may take to notice that the previous holder has exited.
const RELEASE_TIME_MAX: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(in crate::import) struct TargetLock {
    subscriber: RetryingConnection,
    databases: Range<u64>,
    has_warned: bool,
}

impl TargetLock {
    pub(in crate::import) fn acquire(sides: &Sides) -> Result<Self, ImportError> {
        let (subscriber, databases) = (sides.connect_target(), sides.databases().targets());
        let mut lock = Self { subscriber, databases, has_warned: false };
        lock.renew()?;
        check_holders(&mut sides.connect_target(), lock.databases.clone(), 1).map(|()| lock)
    }

    /// Fails if one of these databases is locked.
    pub(in crate::import) fn check_free(
        target: &mut RetryingConnection,
        databases: Range<u64>,
    ) -> Result<(), ImportError> {
        check_holders(target, databases, 0)
    }

    /// Subscribes again, in case the connection was lost. A refusal only causes a warning.
    pub(super) fn renew(&mut self) -> Result<(), ImportError> {
        let requests =
            self.databases.clone().map(|it| encode_command(&[b"SUBSCRIBE", &channel(it)]));
        let replies = self.subscriber.call_all(&requests.collect::<Vec<_>>())?;
        if let Some(refusal) = replies.iter().find(|reply| error_code(reply).is_some())
            && !std::mem::replace(&mut self.has_warned, true)
        {
            let why = status_or_error_text(refusal);
            print_line(&format!(
                "warning: the target is not locked, so run no other import: {why}"
            ));
        }
        Ok(())
    }
}

fn check_holders(
    target: &mut RetryingConnection,
    databases: Range<u64>,
    holders_max: i64,
) -> Result<(), ImportError> {
    let channels: Vec<_> = databases.map(channel).collect();
    let mut words = vec![&b"PUBSUB"[..], b"NUMSUB"];
    words.extend(channels.iter().map(Vec::as_slice));
    let is_too_many = |count: &[u8]| value::integer(count) > Some(holders_max);
    let deadline = Deadline::after(RELEASE_TIME_MAX);
    while value::array_items(&target.call(&words)?).into_iter().flatten().any(is_too_many) {
        if deadline.remaining().is_none() {
            let why = "is in use by another `piccolo import --follow`: let that one cut over, or \
                       stop it first";
            return Err(target.address.unusable_error(why));
        }
        pause(POLL_INTERVAL);
    }
    Ok(())
}

fn channel(database: u64) -> Vec<u8> {
    format!("piccolo:import:{database}").into_bytes()
}
