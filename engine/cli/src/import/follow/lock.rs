//! An advisory lock on the target's databases: a subscription to one channel for each. Unlike a
//! key, it ends with the process that holds it.

use std::time::Duration;

use piccolo_resp::value;

use crate::deadline::{Deadline, pause};
use crate::import::connection::RetryingConnection;
use crate::import::error::ImportError;
use crate::import::sides::Sides;
use crate::import::socket::encode_command;

/// How long a node may take to notice that the previous holder has exited.
const RELEASE_TIME_MAX: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Has no effect for a user who may not use Pub/Sub.
pub(in crate::import) struct TargetLock {
    subscriber: RetryingConnection,
    channels: Vec<String>,
}

impl TargetLock {
    pub(in crate::import) fn acquire(sides: &Sides) -> Result<Self, ImportError> {
        let channels = sides.databases().targets().map(|it| format!("piccolo:import:{it}"));
        let mut lock = Self { subscriber: sides.connect_target(), channels: channels.collect() };
        lock.renew()?;
        let (mut target, deadline) = (sides.connect_target(), Deadline::after(RELEASE_TIME_MAX));
        while lock.has_other_holder(&mut target)? {
            if deadline.remaining().is_none() {
                let why = "is in use by another `piccolo import --follow`: let that one cut over, \
                           or stop it first";
                return Err(sides.target.unusable_error(why));
            }
            pause(POLL_INTERVAL);
        }
        Ok(lock)
    }

    /// Subscribes again, in case the connection was lost.
    pub(super) fn renew(&mut self) -> Result<(), ImportError> {
        let requests =
            self.channels.iter().map(|it| encode_command(&[b"SUBSCRIBE", it.as_bytes()]));
        self.subscriber.call_all(&requests.collect::<Vec<_>>()).map(drop)
    }

    fn has_other_holder(&self, target: &mut RetryingConnection) -> Result<bool, ImportError> {
        let mut words = vec![&b"PUBSUB"[..], b"NUMSUB"];
        words.extend(self.channels.iter().map(String::as_bytes));
        let reply = target.call(&words)?;
        Ok(value::array_items(&reply).into_iter().flatten().any(|it| value::integer(it) > Some(1)))
    }
}
