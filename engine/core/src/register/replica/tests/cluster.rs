//! The simulated network, disks and membership.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use piccolo_command::acl::{RuleDefaults, file};
use piccolo_resp::parse::{Limits, Parser};
use piccolo_resp::{Args, Span};
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::{Moment, Now, UnixMillis};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::SECOND;
use crate::register::{
    Cliques, MemberView, Origin, Outcome, Presence, Replica, Table, Value, Vote, VoterPolicy,
    Voters,
};
use crate::users::{StoredSettings, Users};

const STEP: Duration = Duration::from_millis(10);
/// A node's id is its index plus a multiple of this.
const NODES_MAX: u128 = 100;
/// After how long without news a member is dead.
const DEAD_AFTER: Duration = Duration::from_secs(2);
pub(super) const GRACE: Duration = Duration::from_secs(6);

struct Packet {
    from: NodeId,
    to: NodeId,
    bytes: Vec<u8>,
    is_answer: bool,
    request_sent_at: Moment,
}

/// What a member has last announced, and when.
#[derive(Clone, Copy)]
struct News {
    member: MemberView,
    has_table: bool,
    at: Moment,
}

pub(super) struct Cluster<V: Value = Users> {
    pub(super) replicas: Vec<Replica<V>>,
    pub(super) disks: Vec<Arc<Table<V>>>,
    pub(super) votes: Vec<Option<Vote>>,
    /// The true state of each node.
    pub(super) members: Vec<MemberView>,
    /// What each node knows of the members.
    news: Vec<BTreeMap<usize, News>>,
    packets: Vec<Packet>,
    pub(super) request_count: usize,
    /// The nodes that cannot reach the others.
    pub(super) cut: BTreeSet<usize>,
    /// The senders and receivers between which messages about users are lost, but no gossip.
    pub(super) broken_links: BTreeSet<(usize, usize)>,
    /// The nodes that every node takes for the leaders of all slots.
    pub(super) leaders: Vec<usize>,
    /// The chance per step that a packet arrives, or a disk finishes its write.
    pub(super) speed: f64,
    pub(super) stalled_disks: BTreeSet<usize>,
    pub(super) are_table_writes_failing: bool,
    pub(super) now: Moment,
    pub(super) last_client_id: u64,
    pub(super) rng: SmallRng,
}

impl Cluster {
    pub(super) fn new(count: usize, seed: u64) -> Self {
        Self::with(count, seed, |_| {})
    }

    pub(super) fn with(count: usize, seed: u64, edit: impl Fn(&mut MemberView)) -> Self {
        Self::start(count, seed, edit)
    }

    pub(super) fn serves(&self, at: usize, name: &str) -> bool {
        let replica = &self.replicas[at];
        replica.confirmed_until > self.now && replica.table.user(name.as_bytes()).is_some()
    }

    pub(super) fn restart_with_file(&mut self, at: usize, text: &str) {
        self.restart(at);
        let users = file::parse(text.as_bytes(), &RuleDefaults::default()).unwrap();
        self.replicas[at].load_at_startup(users).unwrap();
        self.run(SECOND);
    }
}

impl Cluster<StoredSettings> {
    /// Replicas of the settings table.
    pub(super) fn of_settings(count: usize, seed: u64) -> Self {
        let mut cluster = Self::start(count, seed, |_| {});
        (0..count).for_each(|at| cluster.restart(at));
        (0..count).for_each(|at| cluster.gossip(at));
        cluster
    }
}

impl<V: Value> Cluster<V> {
    fn start(count: usize, seed: u64, edit: impl Fn(&mut MemberView)) -> Self {
        let mut cluster = Self {
            replicas: Vec::new(),
            disks: Vec::new(),
            votes: Vec::new(),
            members: Vec::new(),
            news: Vec::new(),
            packets: Vec::new(),
            request_count: 0,
            cut: BTreeSet::new(),
            broken_links: BTreeSet::new(),
            leaders: Vec::new(),
            speed: 1.0,
            stalled_disks: BTreeSet::new(),
            are_table_writes_failing: false,
            now: Moment(1),
            last_client_id: 0,
            rng: SmallRng::seed_from_u64(seed),
        };
        (0..count).for_each(|_| cluster.join(&edit));
        (0..count).for_each(|at| cluster.gossip(at));
        cluster
    }

    pub(super) fn join(&mut self, edit: impl Fn(&mut MemberView)) {
        let at = self.members.len();
        let (id, presence) = (NodeId(at as u128), Presence::Live);
        let mut member = MemberView {
            id,
            presence,
            is_overdue: false,
            is_retired: false,
            has_disk: true,
            holds_slots: true,
        };
        edit(&mut member);
        self.members.push(member);
        self.replicas.push(Replica::new(V::Local::default()));
        self.disks.push(Arc::default());
        self.votes.push(None);
        self.news.push(BTreeMap::new());
        self.restart(at);
    }

    pub(super) fn is_running(&self, at: usize) -> bool {
        self.members[at].presence == Presence::Live
    }

    /// The other running nodes on this side of the partition.
    pub(super) fn neighbors(&self, at: usize) -> Vec<usize> {
        let is_near = |other: &usize| self.cut.contains(other) == self.cut.contains(&at);
        (0..self.members.len())
            .filter(|it| *it != at && self.is_running(*it) && is_near(it))
            .collect()
    }

    /// Ends a process. Unless it is `Dead`, its neighbors learn why.
    pub(super) fn end(&mut self, at: usize, presence: Presence) {
        self.members[at].presence = presence;
        self.now = self.now + Duration::from_micros(1);
        for other in self.neighbors(at).into_iter().filter(|_| presence != Presence::Dead) {
            let news = self.own_news(at);
            self.news[other].insert(at, news);
            self.gossip(other);
        }
        self.replicas[at] = Replica::new(V::Local::default());
        self.replicas[at].await_members();
    }

    pub(super) fn wipe(&mut self, at: usize) {
        (self.disks[at], self.votes[at]) = (Arc::default(), None);
        self.restart(at);
    }

    pub(super) fn restart(&mut self, at: usize) {
        self.end(at, Presence::Dead);
        let (member, replica) = (&mut self.members[at], &mut self.replicas[at]);
        (member.id, member.presence) = (NodeId(member.id.0 + NODES_MAX), Presence::Live);
        let stored =
            || Table::<V>::decode(self.disks[at].encoded(), &Table::default()).unwrap().into();
        if V::VOTERS == VoterPolicy::Members {
            replica.restore(if self.disks[at].is_replicated() { stored() } else { Arc::default() });
        } else if member.has_disk {
            replica.restore(stored());
            replica.restore_vote(self.votes[at].map(|vote| Vote::decode(&vote.encode()).unwrap()));
        }
        for news in self.news[at].values_mut().filter(|it| it.member.presence != Presence::Departed)
        {
            (news.member.presence, news.at) = (Presence::Unheard, Moment(0));
        }
        self.gossip(at);
    }

    fn own_news(&self, at: usize) -> News {
        News {
            member: self.members[at],
            // Gossip advertises only a table of users.
            has_table: self.replicas[at].table.is_replicated() && V::VOTERS == VoterPolicy::Listed,
            at: self.now,
        }
    }

    /// Tells a node what its neighbors know of the members.
    fn gossip(&mut self, at: usize) {
        for other in self.neighbors(at).into_iter().chain([at]) {
            let mut all = self.news[other].clone();
            all.insert(other, self.own_news(other));
            for (index, news) in all {
                let known = self.news[at].entry(index).or_insert(news);
                if (news.member.id, news.at) >= (known.member.id, known.at) {
                    *known = news;
                }
            }
        }
        let mut voters =
            Voters { me: self.members[at].id, own_name: at.to_string(), ..Voters::default() };
        for (index, News { mut member, has_table, at: heard_at }) in self.news[at].clone() {
            if member.presence == Presence::Live && self.now.since(heard_at) >= DEAD_AFTER {
                member.presence = Presence::Dead;
            }
            member.is_overdue = self.now.since(heard_at) >= GRACE;
            let has_left = matches!(member.presence, Presence::Stopped | Presence::Departed);
            voters.nodes.extend((!has_left).then_some(member.id));
            voters.dead.extend((member.presence != Presence::Live).then_some(member.id));
            voters.has_table |= has_table && member.may_serve();
            voters.members.insert(index.to_string(), member);
        }
        let present = voters.members.iter().filter(|(_, it)| !it.is_overdue);
        voters.cliques = Cliques::of_all(present.map(|(name, _)| name.clone())).into();
        voters.all_leaders = self.leaders.iter().map(|it| self.members[*it].id).collect();
        voters.has_three =
            voters.members.values().filter(|it| it.presence != Presence::Departed).count() >= 3;
        self.replicas[at].set_voters(voters, self.now);
    }

    pub(super) fn step(&mut self) {
        self.now = self.now + STEP;
        let due = self.packets.extract_if(.., |_| self.rng.random_bool(self.speed));
        for packet in due.collect::<Vec<_>>() {
            self.deliver(&packet);
        }
        for at in 0..self.members.len() {
            if self.is_running(at) {
                self.step_node(at);
            }
        }
    }

    fn deliver(&mut self, packet: &Packet) {
        let [from, to] = [packet.from, packet.to].map(|id| (id.0 % NODES_MAX) as usize);
        let is_lost = self.cut.contains(&from) != self.cut.contains(&to)
            || self.broken_links.contains(&(from, to));
        if is_lost || !self.is_running(to) || self.members[to].id != packet.to {
            return;
        }
        let (replica, mut spans) = (&mut self.replicas[to], Vec::new());
        let args = parse(&packet.bytes, &mut spans);
        if packet.is_answer {
            replica.on_answer(&args, packet.request_sent_at, self.now);
        } else {
            let bytes = replica.on_request(&args, self.now).unwrap();
            let (from, to) = (packet.to, packet.from);
            self.packets.push(Packet { from, to, bytes, is_answer: true, ..*packet });
        }
    }

    fn step_node(&mut self, at: usize) {
        if self.rng.random_bool(self.speed / 10.0) {
            self.gossip(at);
        }
        let (replica, now) = (&mut self.replicas[at], self.now);
        if self.members[at].has_disk && !self.stalled_disks.contains(&at) {
            if !self.are_table_writes_failing && self.rng.random_bool(self.speed) {
                self.disks[at] = replica.table.clone();
                replica.stored_version = Some(replica.table.version());
            }
            if let Some(vote) = replica.vote().filter(|_| self.rng.random_bool(self.speed)) {
                (self.votes[at], replica.stored_vote) = (Some(vote), Some(vote));
            }
        }
        // The wall clocks are minutes apart.
        replica.advance(Now { moment: now, wall: UnixMillis(now.0 / 1000 + 60_000 * at as u64) });
        let from = self.members[at].id;
        for (to, bytes) in replica.take_requests(now, |_| true) {
            self.request_count += 1;
            self.packets.push(Packet { from, to, bytes, is_answer: false, request_sent_at: now });
        }
    }

    pub(super) fn run(&mut self, time: Duration) {
        (0..time.as_millis() / STEP.as_millis()).for_each(|_| self.step());
    }

    pub(super) fn propose(&mut self, at: usize, change: V::Change) -> u64 {
        self.last_client_id += 1;
        let (client_id, deadline) = (self.last_client_id, self.now + 5 * SECOND);
        let origin = Origin { client_id, login: Vec::new(), address: ([0; 4], 0).into(), deadline };
        self.replicas[at].propose(change, origin);
        client_id
    }

    pub(super) fn change(&mut self, at: usize, change: V::Change) -> Outcome {
        let client_id = self.propose(at, change);
        let outcome = (0..1000).find_map(|_| {
            self.step();
            self.replicas[at].take_outcome(client_id)
        });
        outcome.expect("every change gets a reply")
    }
}

pub(super) fn parse<'a>(bytes: &'a [u8], spans: &'a mut Vec<Span>) -> Args<'a> {
    Parser::new(Limits::default()).next(bytes, 0, spans).unwrap();
    Args::new(bytes, spans)
}
