//! Aliases for the public items of releases 0.1.0 and 0.2.0 that have been renamed.
//!
//! Each module below is re-exported by the module of the same path, so that old imports resolve.

use std::net::SocketAddr;

use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use crate::{Gossip, HeartbeatMessage, Member, Report, State};

pub(crate) mod root {
    piccolo_schema::aliases! {
        type Beat = crate::HeartbeatMessage;
        type Question = crate::HeartbeatQuery;
        type Answer = crate::HeartbeatReply;
        type Listed = crate::RosterEntry;
        use crate::RosterStatus as Fate;
        const SEAL_BYTES: usize = crate::AUTH_BYTES;
        use crate::AuthFault as SealFault;
    }
}

impl Gossip {
    piccolo_schema::aliases! {
        fn left(&mut self, now: Moment) = Self::finish_leave;
        fn stand(&mut self, reachable_until: Vec<Moment>) = Self::set_reachable_until;
        fn founders(&self) -> impl Iterator<Item = &str> = Self::bootstrap_nodes;
        fn send_beat(&mut self, to: SocketAddr, id: NodeId, beat: HeartbeatMessage) =
            Self::send_heartbeat;
    }
}

impl State {
    #[deprecated = "renamed to `as_str`"]
    #[doc(hidden)]
    pub const fn word(self) -> &'static str {
        self.as_str()
    }
}

impl Member {
    piccolo_schema::aliases! {
        fn is_only_listed(&self) -> bool = Self::is_known_only_from_roster;
        fn may_hold(&self) -> bool = Self::may_hold_data;
    }
}

impl Report {
    piccolo_schema::aliases! { fn room(&self) -> Option<u64> = Self::free_bytes; }
}
