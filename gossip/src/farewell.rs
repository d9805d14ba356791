//! How a node says that it goes.

use piccolo_schema::time::Moment;

use crate::gossip::{Gossip, Phase};
use crate::member::{Member, State};

impl Gossip {
    /// Says that this node is about to leave, so that others take over what it does. It stays a
    /// member until [`left`](Self::left). `returns`: it will be started anew in a moment, so that
    /// its place may be kept; who has said so may still say that it will not.
    pub fn leave(&mut self, now: Moment, returns: bool) {
        let me = self.me();
        if me.said < State::Leaving || (me.said == State::Leaving && me.returns && !returns) {
            let claim = Member { returns, ..me.clone() };
            self.say(now, claim, State::Leaving);
        }
    }

    /// Says good-bye in eight datagrams at once and stops. Where all of them are lost, this node
    /// will be held dead instead.
    pub fn left(&mut self, now: Moment) {
        if self.phase == Phase::Member {
            self.speak(now, State::Left);
            self.say_good_bye();
        } else if let (Phase::Seeking { .. }, Some(choice)) = (self.phase, self.choice.take()) {
            self.renounce(choice);
        }
        self.phase = Phase::Stopped;
    }

    /// Takes back that this node leaves for good: its disk has what others may need.
    pub fn stay_expected(&mut self, now: Moment) {
        self.say(now, Member { returns: true, ..self.me().clone() }, State::Leaving);
    }
}
