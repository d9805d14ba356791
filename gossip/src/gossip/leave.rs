//! Graceful leave.

use piccolo_schema::time::Moment;

use crate::gossip::{Gossip, Phase};
use crate::member::{Member, State};

impl Gossip {
    /// Announces that this node is about to leave, so that others take over its work. It stays a
    /// member until [`finish_leave`](Self::finish_leave). `returns` means that it will restart
    /// soon, so its position on the ring may be kept. A later call can change `returns` to false.
    pub fn leave(&mut self, now: Moment, returns: bool) {
        let me = self.me();
        if me.said < State::Leaving || (me.said == State::Leaving && me.returns && !returns) {
            let update = Member { returns, ..me.clone() };
            self.announce_update(now, update, State::Leaving);
        }
    }

    /// Sends the leave message in eight datagrams at once, and stops. If all of them are lost, this
    /// node is declared dead instead.
    pub fn finish_leave(&mut self, now: Moment) {
        if self.phase == Phase::Member {
            self.announce_state(now, State::Left);
            self.send_leave();
        } else if let (Phase::Seeking { .. }, Some(choice)) = (self.phase, self.choice.take()) {
            self.withdraw_join(choice);
        }
        self.phase = Phase::Stopped;
    }

    /// Turns a permanent leave into a stop for a restart, because this node's disk has data that
    /// others may need.
    pub fn stay_expected(&mut self, now: Moment) {
        self.announce_update(now, Member { returns: true, ..self.me().clone() }, State::Leaving);
    }
}
