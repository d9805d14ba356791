//! How a node comes back into the cluster of its last life, even if no member of it runs.

use std::cmp::Ordering;
use std::net::SocketAddr;

use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::time::Moment;

use crate::action::{Event, Fatal};
use crate::gossip::{Gossip, Phase};
use crate::member::{Member, State};
use crate::timers::{Timer, Timers};

/// What a node has to keep of its cluster to [resume](Gossip::resume) it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Roster {
    /// Which cluster.
    pub cluster: ClusterId,
    /// All other members, by name.
    pub members: Vec<Listed>,
}

/// One member on a [`Roster`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listed {
    /// Its name.
    pub name: String,
    /// Its latest life.
    pub id: NodeId,
    /// Orders the lives of a name.
    pub generation: u64,
    /// Where it was reached.
    pub peer: SocketAddr,
    /// What it could do.
    pub features: u64,
    /// It has left for good or was removed, which a member with an older roster has to hear.
    pub is_gone: bool,
}

impl Roster {
    /// The members that may come back.
    pub fn expected(&self) -> impl Iterator<Item = &Listed> {
        self.members.iter().filter(|listed| !listed.is_gone)
    }
}

/// A node's way back.
#[derive(Clone, Debug)]
pub(crate) struct Resumption {
    pub(crate) roster: Roster,
    /// When it first asked.
    since: Option<Moment>,
}

impl Gossip {
    /// The roster as it is now.
    pub fn roster(&self) -> Roster {
        let others = self.table.iter().filter(|member| !self.is_us(&member.name));
        let members = others.map(|member| Listed {
            name: member.name.clone(),
            id: member.id,
            generation: member.generation,
            peer: member.peer,
            features: member.features,
            is_gone: !member.is_expected(),
        });
        Roster { cluster: self.cluster, members: members.collect() }
    }

    /// Wants into the cluster of a roster and no other, however it was to start. If no member
    /// answers it enters by itself, and holds all others dead until it hears of them. Only a node
    /// that was alone counts as the creator then. To be called before anything else.
    pub fn resume(&mut self, roster: Roster, now: Moment) {
        (self.expect, self.own_cluster) = (0, ClusterId::NONE);
        self.phase = Phase::Seeking { since: now };
        self.timers = Timers::new();
        self.timers.set(Timer::Join, now);
        self.resumption = Some(Resumption { roster, since: None });
    }

    /// Where the members of the last life were.
    pub(crate) fn former_addresses(&self) -> impl Iterator<Item = SocketAddr> {
        let expected = self.resumption.iter().flat_map(|way| way.roster.expected());
        expected.map(|listed| listed.peer).filter(|peer| *peer != self.peer)
    }

    /// Enters the cluster of the last life once its members have had time to answer.
    pub(crate) fn resume_step(&mut self, now: Moment) {
        let is_heard = self.has_chosen(now);
        let Some(Resumption { roster, since }) = self.resumption.as_mut().filter(|_| !is_heard)
        else {
            return;
        };
        let (cluster, was_alone) = (roster.cluster, roster.expected().next().is_none());
        let has_waited = now.since(*since.get_or_insert(now)) >= self.config.create_wait;
        let addresses = self.addresses_to_ask();
        if has_waited || was_alone && !self.seeds_wanted {
            self.resumed_alone = was_alone;
            self.own_cluster = if was_alone { cluster } else { ClusterId::NONE };
            self.found_cluster(now, cluster);
        }
        // Members answer this even while they put a name to the test; and those who have just
        // entered by themselves, too, hear of this node.
        for address in addresses {
            self.introduce(address, NodeId::NONE);
        }
    }

    /// Puts the members of the last life into the table, in claims that any other outweighs.
    pub(crate) fn recall(&mut self, now: Moment) {
        let Some(Resumption { roster, .. }) = self.resumption.take() else { return };
        for Listed { name, id, generation, peer, features, is_gone } in roster.members {
            let (state, said) =
                if is_gone { (State::Left, State::Left) } else { (State::Dead, State::Joining) };
            let unknown = SocketAddr::new(peer.ip(), 0);
            let claim = Member {
                name,
                id,
                generation,
                incarnation: 0,
                state,
                said,
                peer,
                client: unknown,
                cluster_client: unknown,
                admin: unknown,
                zone: String::new(),
                features,
                since: now,
                ..self.me().clone()
            };
            if self
                .table
                .get(&claim.name)
                .is_none_or(|known| claim.life(known) == Ordering::Greater)
            {
                self.table.put(claim);
            }
        }
        self.remind(now);
    }

    /// Whether a cluster is another than the one of the last life. Says so, if a seed is in it.
    pub(crate) fn shuns(&mut self, cluster: ClusterId, by: SocketAddr) -> bool {
        let shuns = self.resumption.as_ref().is_some_and(|way| way.roster.cluster != cluster);
        if shuns && self.seeds.contains(&by) {
            self.event(Event::ForeignSeed { cluster, by });
        }
        shuns
    }

    /// Stops if this node took itself for the only member, and hears of others that serve: its
    /// roster is from before they came, and what it holds must not take the place of theirs.
    pub(crate) fn stop_if_outdated(&mut self, by: SocketAddr, claims: &[Member]) {
        let is_news = |of: &Member| of.said == State::Alive && self.table.get(&of.name).is_none();
        if self.resumed_alone && self.table.live() == 1 && claims.iter().any(is_news) {
            self.fatal(Fatal::Outdated { by });
        }
    }
}
