//! Removal: an operator says that a dead member will not come back.

use piccolo_schema::time::Moment;

use crate::gossip::Gossip;
use crate::member::{Member, State};
use crate::timers::Timer;

/// Why a member was not removed. Nothing changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RemoveError {
    /// No member has that name.
    #[error("no member has that name")]
    Unknown,
    /// It lives: it must leave by itself.
    #[error("it is not dead: let it leave, or stop it first")]
    Live,
    /// It has left, or was removed before.
    #[error("it has left already")]
    Gone,
}

impl Gossip {
    /// Ends the life of a dead member for good: under its id it is never a member again, and if it
    /// comes back after all it is told so and stops. Its name is free. One that has stopped to be
    /// started anew can be removed, too.
    ///
    /// # Errors
    ///
    /// Why not; nothing changed then.
    pub fn remove(&mut self, now: Moment, name: &str) -> Result<(), RemoveError> {
        let member = self.table.get(name).ok_or(RemoveError::Unknown)?;
        // That its last word is no good-bye tells a removal from one.
        let claim = match member.state {
            State::Dead => Member { state: State::Left, ..member.clone() },
            State::Left if member.has_stopped() => {
                Member { said: State::Leaving, ..member.clone() }
            }
            State::Left => return Err(RemoveError::Gone),
            _ => return Err(RemoveError::Live),
        };
        self.mark(now, claim);
        // The operator is told that it is done, and may stop this node next.
        self.timers.set_at_latest(Timer::Gossip, now);
        Ok(())
    }
}
