//! Anti-entropy: repairs the updates that gossip missed. Two members compare the digests of their
//! whole tables, then those of each range, and exchange the ranges that differ. Dead members and
//! seeds are pinged forever, so that a partition can heal.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use piccolo_schema::features::SUPPORTED;
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::Gossip;
use crate::config::Config;
use crate::member::{Member, State};
use crate::protocol::message::Body;
use crate::table::{DIGEST_RANGES, digest_range_of_name};
use crate::timers::Timer;

/// Members offered to the encoder for one datagram: more than can fit.
const MEMBERS_PER_DATAGRAM_MAX: usize = 24;

/// A member pings one silent seed every [`Config::dead_retry`](crate::Config::dead_retry).
const SEED_ALIAS_TIME: Duration = Duration::from_mins(5);

impl Gossip {
    /// Sends our digest to one random live member that is not suspect, and schedules the next
    /// round: sooner while the table has not settled since the join.
    pub(super) fn start_anti_entropy(&mut self, now: Moment) {
        let Config { exchange_interval, exchange_retry, .. } = self.config;
        let settled = self.check_table_settled();
        let next = self.with_jitter(if settled { exchange_interval } else { exchange_retry });
        self.timers.set(Timer::AntiEntropy, now + next);
        let partner = self.random_peers(1, |member| member.state != State::Suspect);
        for (to, id) in partner {
            self.send_digest(to, id);
        }
    }

    /// Whether the table has been unchanged between two rounds since this node joined. Until then
    /// other nodes may be joining too, and this node misses some updates about them. Records the
    /// digest for the next round. Once true, it stays true.
    fn check_table_settled(&mut self) -> bool {
        let digest = self.table.digest();
        self.last_round_table_digest =
            self.last_round_table_digest.filter(|previous| *previous != digest).map(|_| digest);
        self.last_round_table_digest.is_none()
    }

    /// Starts anti-entropy with a member: sends the table's digest, with piggybacked updates.
    pub(super) fn send_digest(&mut self, to: SocketAddr, id: NodeId) {
        let digest = self.table.digest();
        self.send_piggybacked(to, id, Body::Digest(digest));
    }

    /// Replies with the digests of our ranges if the sender's table differs.
    pub(super) fn handle_digest(&mut self, from: (SocketAddr, NodeId), digest: u64) {
        if digest != self.table.digest() {
            self.send_range_digests(from, false);
        }
    }

    fn send_range_digests(&mut self, (to, id): (SocketAddr, NodeId), is_reply: bool) {
        let digests = Box::new(*self.table.range_digests());
        self.send(to, id, Body::RangeDigests { digests, is_reply }, Vec::new());
    }

    /// If any range differs: sends our members in those ranges, requests the sender's unless this
    /// is a reply, and brings the next anti-entropy round forward.
    pub(super) fn handle_range_digests(
        &mut self,
        now: Moment,
        from: (SocketAddr, NodeId),
        digests: &[u64; DIGEST_RANGES],
        is_reply: bool,
    ) {
        let ours = self.table.range_digests();
        let differ: Vec<bool> =
            ours.iter().zip(digests).map(|(ours, theirs)| ours != theirs).collect();
        if !differ.contains(&true) {
            return;
        }
        let wanted = |member: &Member| differ[digest_range_of_name(&member.name)];
        let part: Vec<Member> = self.table.iter().filter(|m| wanted(m)).cloned().collect();
        if !is_reply {
            // Sent before our members, so that the peer compares its table before merging them.
            self.send_range_digests(from, true);
        }
        self.send_members(from, &Body::Table, part);
        let soon = self.with_jitter(self.config.exchange_retry);
        self.timers.set_at_latest(Timer::AntiEntropy, now + soon);
    }

    /// Sends the whole table to a newcomer, our own entry first.
    pub(super) fn send_table(&mut self, to: (SocketAddr, NodeId), body: &Body) {
        let members = self.table.iter().filter(|m| !self.is_own_name(&m.name)).cloned().collect();
        // The newcomer must enter with its new generation, or the name's last holder outranks it.
        let raised = self.table.with_id(to.1).filter(|it| it.takeovers() > 0 || it.stores_votes());
        // The newcomer acts on this datagram alone, so it must show whether a member is older.
        let lacked = |it: &&Member| (self.me().features & SUPPORTED & !it.features).count_ones();
        let others = self.table.iter().filter(|it| it.id != to.1 && it.state != State::Left);
        let oldest = others.max_by_key(lacked).filter(|it| lacked(it) > 0);
        let first = std::iter::once(self.me()).chain(raised).chain(oldest).cloned().collect();
        self.send(to.0, to.1, body.clone(), first);
        self.send_members(to, body, members);
    }

    /// Sends members in several datagrams. Starts at a random position, so that a list that is too
    /// long for one round gets through over several.
    fn send_members(
        &mut self,
        (to, id): (SocketAddr, NodeId),
        body: &Body,
        mut members: Vec<Member>,
    ) {
        if !members.is_empty() {
            let start = self.rng.random_range(0..members.len());
            members.rotate_left(start);
        }
        let mut rest = members.as_slice();
        for _ in 0..self.config.exchange_datagrams_max {
            if rest.is_empty() {
                return;
            }
            let part = rest[..rest.len().min(MEMBERS_PER_DATAGRAM_MAX)].to_vec();
            let sent = self.send(to, id, body.clone(), part);
            if sent == 0 {
                return;
            }
            rest = &rest[sent..];
        }
    }

    /// Sets the absent members that the cluster does without. However many they are, they do not
    /// delay the search for the others.
    pub fn set_retired(&mut self, retired: BTreeSet<NodeId>) {
        self.table.retired = retired;
    }

    /// Pings one absent member, one retired member, and one seed that is not a live member. Also
    /// forgets members that left long ago. Then has the seeds resolved again. Sets the timer for
    /// its own next run.
    pub(super) fn ping_absent_and_forget_left(&mut self, now: Moment) {
        let next = self.with_jitter(self.config.dead_retry);
        self.timers.set(Timer::Reconnect, now + next);
        let memory = self.config.left_memory;
        self.table.forget_left_members_if(|member| {
            member.state == State::Left && now.since(member.since) >= memory
        });
        let away =
            self.table.iter().filter(|member| !member.state.is_live() && member.is_name_reserved());
        let (retired, expected): (Vec<_>, Vec<_>) = away
            .map(|member| (member.peer, member.id))
            .partition(|it| self.table.retired.contains(&it.1));
        for members in [expected, retired] {
            if let Some((to, id)) = members.choose(&mut self.rng).copied() {
                self.ping(now, to, id);
            }
        }
        if let Some(seed) = self.silent_seeds().choose(&mut self.rng).copied() {
            self.ping(now, seed, NodeId::NONE);
        }
        self.request_seed_resolution();
    }

    /// Whether this node has seeds, and a new node would reach no member through them. A member
    /// that is expected back counts.
    pub fn are_seeds_stale(&self, now: Moment) -> bool {
        let is_seed = |it: &Member| {
            it.is_name_reserved()
                && !self.table.retired.contains(&it.id)
                && self.seeds.contains(&it.peer)
        };
        self.has_seed_names
            && self.cluster.is_some()
            && now >= self.has_seed_alias_until
            && !self.table.iter().any(is_seed)
    }

    /// Notes that a member has answered from this address.
    pub(super) fn record_seed_alias(&mut self, now: Moment, from: SocketAddr, sender: NodeId) {
        if self.table.with_id(sender).is_some_and(|it| it.peer != from)
            && self.seeds.contains(&from)
        {
            self.has_seed_alias_until = self.has_seed_alias_until.max(now + SEED_ALIAS_TIME);
        }
    }

    /// The seeds that are not the address of a live member.
    pub fn silent_seeds(&self) -> Vec<SocketAddr> {
        let live = |seed| self.table.iter().any(|m| m.state.is_live() && m.peer == seed);
        self.seeds.iter().copied().filter(|seed| !live(*seed)).collect()
    }
}
