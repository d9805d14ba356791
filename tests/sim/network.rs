//! The simulated network: UDP datagrams, TCP connections and partitions.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use piccolo_core::shard::ConnectionId;
use piccolo_schema::time::Moment;

use crate::cluster::host_at;
use crate::conditions::NetworkConditions;
use crate::history::LARGE_PADDING;
use crate::timeline::{Event, InstanceId, Timeline};

/// `TCP_USER_TIMEOUT` of the links of a node.
const USER_TIMEOUT: Duration = Duration::from_secs(3);

/// The largest payload that passes a link with a wrong MTU.
const SMALL_PACKET_BYTES_MAX: usize = 1400;

/// Linux's shortest retransmission timeout. It doubles with each further loss of a packet.
const RETRANSMISSION_TIMEOUT: Duration = Duration::from_millis(200);
const RETRANSMISSIONS_MAX: u32 = 3;

/// The owner of one end of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    /// A shard, with its own id for the connection.
    Shard(InstanceId, u16, ConnectionId),
    /// A client.
    Client(usize),
    /// No owner yet: this host has not accepted the connection.
    Opening(usize),
    /// This end is closed.
    Closed,
}

impl End {
    fn host(self) -> Option<usize> {
        match self {
            Self::Shard(instance, ..) => Some(instance.host),
            Self::Opening(host) => Some(host),
            Self::Client(_) | Self::Closed => None,
        }
    }
}

/// Data in flight on a connection.
#[derive(Debug)]
pub enum Segment {
    /// Bytes.
    Bytes(Vec<u8>),
    /// The end of the data, like a TCP FIN.
    Eof,
}

/// One direction of a connection.
#[derive(Debug, Default)]
struct Direction {
    segments: VecDeque<Segment>,
    bytes: usize,
    /// When the last segment arrives. Later segments must not overtake it.
    last_arrival: Moment,
    /// Since when a TCP cut or a wrong MTU has blocked the first segment.
    blocked_since: Option<Moment>,
    /// Nothing arrives before this time.
    delayed_until: Moment,
}

/// A TCP connection. End 0 is the end that opened it.
#[derive(Debug)]
pub struct Connection {
    /// The owner of each end.
    pub ends: [End; 2],
    /// Indexed by the receiving end.
    directions: [Direction; 2],
    /// The host of each end. Unlike `ends`, it is kept after an end closes.
    pub(crate) hosts: [Option<usize>; 2],
}

impl Connection {
    /// The time before which nothing arrives at an end.
    pub(crate) fn delayed_until(&self, end: usize) -> Moment {
        self.directions[end].delayed_until
    }
}

/// The network.
#[derive(Debug)]
pub struct Network {
    /// The current delay, loss and window size.
    pub conditions: NetworkConditions,
    /// One-way partitions: nothing gets from the first host to the second.
    pub cuts: BTreeSet<(usize, usize)>,
    /// Connections that the first host opens to the second carry nothing in either direction, as
    /// when a firewall drops a port. Datagrams pass.
    pub tcp_cuts: BTreeSet<(usize, usize)>,
    /// No datagram gets from the first host to the second. Connections pass.
    pub udp_cuts: BTreeSet<(usize, usize)>,
    /// For each lossy host, the fraction of the datagrams to it that are lost.
    pub inbound_loss: BTreeMap<usize, f64>,
    /// The fraction of the packets from the first host to the second that are lost. TCP
    /// retransmits them.
    pub link_loss: BTreeMap<(usize, usize), f64>,
    /// No large packet gets from the first host to the second, as with a wrong MTU. Such a packet
    /// blocks its connection until `TCP_USER_TIMEOUT`.
    pub large_packet_cuts: BTreeSet<(usize, usize)>,
    /// The bytes that nodes have sent to each other so far, by UDP and TCP.
    pub peer_bytes: usize,
    /// The attempts so far to open a connection, by the host that should accept it.
    pub attempts_to_connect: BTreeMap<usize, u64>,
    /// If set, records what nodes write to each other, by connection and receiving end.
    pub capture: Option<BTreeMap<(u64, usize), Vec<u8>>>,
    connections: BTreeMap<u64, Connection>,
    last_id: u64,
    /// The bytes of large-value padding delivered so far, by (sending host, receiving host).
    large_value_bytes: BTreeMap<(usize, usize), usize>,
}

impl Network {
    /// A network without connections.
    pub fn new(conditions: NetworkConditions) -> Self {
        let (cuts, tcp_cuts, udp_cuts, connections, large_value_bytes) = Default::default();
        Self {
            conditions,
            cuts,
            tcp_cuts,
            udp_cuts,
            inbound_loss: BTreeMap::new(),
            link_loss: BTreeMap::new(),
            large_packet_cuts: BTreeSet::new(),
            peer_bytes: 0,
            attempts_to_connect: BTreeMap::new(),
            capture: None,
            connections,
            last_id: 0,
            large_value_bytes,
        }
    }

    /// Drops all packets from one host to another. Unlike with [`Self::cuts`], the connections in
    /// both directions time out, since they lack either data or acknowledgments.
    pub fn drop_packets(&mut self, from: usize, to: usize) {
        self.udp_cuts.insert((from, to));
        self.tcp_cuts.extend([(from, to), (to, from)]);
    }

    /// Ends all faults of links.
    pub fn heal(&mut self) {
        (self.cuts, self.tcp_cuts, self.udp_cuts) = Default::default();
        (self.link_loss, self.large_packet_cuts) = Default::default();
    }

    /// Sends a datagram.
    pub fn send(&mut self, time: &mut Timeline, from: SocketAddr, to: SocketAddr, bytes: &[u8]) {
        self.peer_bytes += bytes.len();
        if let Some(link) = host_at(from).zip(host_at(to))
            && (self.is_too_large(link, bytes) || self.is_lost(time, link))
        {
            return;
        }
        let copies = 1 + usize::from(time.chance(self.conditions.duplication));
        for _ in 0..copies {
            if !time.chance(self.conditions.loss) {
                let delay = time
                    .random_micros(self.conditions.delay_micros.0..=self.conditions.delay_micros.1);
                time.schedule_in(delay, Event::Datagram { from, to, bytes: bytes.to_vec() });
            }
        }
    }

    fn is_too_large(&self, link: (usize, usize), packet: &[u8]) -> bool {
        packet.len() > SMALL_PACKET_BYTES_MAX && self.large_packet_cuts.contains(&link)
    }

    fn is_lost(&self, time: &mut Timeline, link: (usize, usize)) -> bool {
        self.link_loss.get(&link).is_some_and(|loss| time.chance(*loss))
    }

    /// The sending and the receiving host, if the connection is between nodes.
    fn link(&self, id: u64, towards: usize) -> Option<(usize, usize)> {
        let hosts = self.connections.get(&id)?.hosts;
        hosts[1 - towards].zip(hosts[towards])
    }

    /// The links on which a connection is blocked by a large packet.
    pub(crate) fn links_blocked_by_size(&self) -> impl Iterator<Item = (usize, usize)> {
        let ends = self.connections.keys().flat_map(|id| [(*id, 0), (*id, 1)]);
        ends.filter(|it| self.is_blocked_by_size(it.0, it.1)).filter_map(|it| self.link(it.0, it.1))
    }

    /// Whether the next segment toward an end is too large for its link.
    pub(crate) fn is_blocked_by_size(&self, id: u64, towards: usize) -> bool {
        !self.large_packet_cuts.is_empty()
            && self.link(id, towards).is_some_and(|link| {
                let next = self.connections[&id].directions[towards].segments.front();
                matches!(next, Some(Segment::Bytes(bytes)) if self.is_too_large(link, bytes))
            })
    }

    /// Begins to open a connection to a host.
    pub fn open(&mut self, time: &mut Timeline, opener: End, host: usize) -> u64 {
        self.last_id += 1;
        *self.attempts_to_connect.entry(host).or_default() += 1;
        let delay =
            time.random_micros(self.conditions.delay_micros.0..=self.conditions.delay_micros.1);
        let at = time.now + delay;
        let directions = [
            Direction { last_arrival: at, ..Direction::default() },
            Direction { last_arrival: at, ..Direction::default() },
        ];
        let ends = [opener, End::Opening(host)];
        let hosts = [opener.host(), Some(host)];
        self.connections.insert(self.last_id, Connection { ends, directions, hosts });
        time.schedule(at, Event::Opening(self.last_id));
        self.last_id
    }

    /// Looks up a connection. Returns `None` once both ends are closed.
    pub fn get_mut(&mut self, id: u64) -> Option<&mut Connection> {
        self.connections.get_mut(&id)
    }

    /// Whether traffic toward the given end is cut.
    pub fn is_cut(&self, id: u64, towards: usize) -> bool {
        self.connections.get(&id).is_some_and(|connection| {
            match (connection.hosts[1 - towards], connection.hosts[towards]) {
                (Some(from), Some(to)) => self.cuts.contains(&(from, to)),
                _ => false,
            }
        }) || self.is_tcp_cut(id)
    }

    fn is_tcp_cut(&self, id: u64) -> bool {
        let hosts = self.connections.get(&id).and_then(|it| it.hosts[0].zip(it.hosts[1]));
        hosts.is_some_and(|hosts| self.tcp_cuts.contains(&hosts))
    }

    /// Returns the sender if a TCP cut or a wrong MTU has blocked its data for `TCP_USER_TIMEOUT`.
    /// The data in flight is then lost, and the other end sees the close after the cut heals.
    pub fn time_out(&mut self, time: &mut Timeline, id: u64, towards: usize) -> Option<End> {
        let is_blocked = self.is_tcp_cut(id) || self.is_blocked_by_size(id, towards);
        let connection = self.connections.get_mut(&id).filter(|_| is_blocked)?;
        let (sender, direction) =
            (connection.ends[1 - towards], &mut connection.directions[towards]);
        if direction.bytes == 0
            || sender == End::Closed
            || time.now.since(*direction.blocked_since.get_or_insert(time.now)) < USER_TIMEOUT
        {
            return None;
        }
        direction.segments.clear();
        direction.bytes = 0;
        self.close(time, id, 1 - towards);
        Some(sender)
    }

    /// The free space in the send window toward an end, in bytes.
    pub fn free_window(&self, id: u64, towards: usize) -> usize {
        self.connections.get(&id).map_or(0, |connection| {
            self.conditions.window_bytes.saturating_sub(connection.directions[towards].bytes)
        })
    }

    /// Sends bytes toward an end, split into segments at random.
    pub fn write(&mut self, time: &mut Timeline, id: u64, towards: usize, mut bytes: &[u8]) {
        if let Some(link) = self.link(id, towards).filter(|_| !bytes.is_empty()) {
            self.peer_bytes += bytes.len();
            if let Some(capture) = &mut self.capture {
                capture.entry((id, towards)).or_default().extend(bytes);
            }
            let losses = (0..RETRANSMISSIONS_MAX).take_while(|_| self.is_lost(time, link));
            let delay: Duration =
                losses.map(|earlier| RETRANSMISSION_TIMEOUT * (1 << earlier)).sum();
            // Behind other data, selective acknowledgments repair a loss without a timeout.
            if !delay.is_zero()
                && let Some(direction) = self.get_mut(id).map(|it| &mut it.directions[towards])
                && direction.segments.is_empty()
            {
                direction.last_arrival = direction.last_arrival.max(time.now + delay);
            }
            if self.is_too_large(link, bytes) {
                return self.push(time, id, towards, Segment::Bytes(bytes.to_vec()));
            }
        }
        while !bytes.is_empty() {
            let is_split = bytes.len() > 1 && time.chance(self.conditions.fragmentation);
            let length =
                if is_split { 1 + time.random_below(bytes.len() - 1) } else { bytes.len() };
            self.push(time, id, towards, Segment::Bytes(bytes[..length].to_vec()));
            bytes = &bytes[length..];
        }
    }

    fn push(&mut self, time: &mut Timeline, id: u64, towards: usize, segment: Segment) {
        let delay =
            time.random_micros(self.conditions.delay_micros.0..=self.conditions.delay_micros.1);
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let direction = &mut connection.directions[towards];
        direction.last_arrival = direction.last_arrival.max(time.now + delay);
        if let Segment::Bytes(bytes) = &segment {
            direction.bytes += bytes.len();
        }
        direction.segments.push_back(segment);
        time.schedule(direction.last_arrival, Event::Arrival(id, towards));
    }

    /// Takes the next segment that has arrived at an end.
    pub fn take(&mut self, id: u64, at: usize) -> Option<Segment> {
        let connection = self.connections.get_mut(&id)?;
        let direction = &mut connection.directions[at];
        let segment = direction.segments.pop_front()?;
        direction.blocked_since = None;
        if let Segment::Bytes(bytes) = &segment {
            direction.bytes -= bytes.len();
            if let (Some(from), Some(to)) = (connection.hosts[1 - at], connection.hosts[at]) {
                let padding = bytes.iter().map(|byte| usize::from(*byte == LARGE_PADDING));
                *self.large_value_bytes.entry((from, to)).or_default() += padding.sum::<usize>();
            }
        }
        Some(segment)
    }

    /// The bytes of large values delivered from one host to another so far. It counts their padding
    /// byte, which is rare in other traffic.
    pub fn large_value_bytes(&self, from: usize, to: usize) -> usize {
        self.large_value_bytes.get(&(from, to)).copied().unwrap_or(0)
    }

    /// Closes one end. The data that it wrote still arrives, followed by EOF.
    pub fn close(&mut self, time: &mut Timeline, id: u64, end: usize) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        connection.ends[end] = End::Closed;
        if connection.ends[1 - end] == End::Closed {
            self.connections.remove(&id);
        } else {
            self.push(time, id, 1 - end, Segment::Eof);
        }
    }

    /// Sends EOF from one end, which continues to receive.
    pub fn shut_down(&mut self, time: &mut Timeline, id: u64, end: usize) {
        self.push(time, id, 1 - end, Segment::Eof);
    }

    /// Resets a connection. The data in flight is lost, and both ends see EOF.
    pub fn reset(&mut self, time: &mut Timeline, id: u64) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        for direction in &mut connection.directions {
            direction.segments.clear();
            direction.bytes = 0;
        }
        for end in 0..2 {
            self.push(time, id, end, Segment::Eof);
        }
    }

    /// Resets a connection at one end. The other end gets the data in flight after `delay`, and
    /// only then sees EOF.
    pub(crate) fn reset_end(&mut self, time: &mut Timeline, id: u64, end: usize, delay: Duration) {
        let Some(Connection { directions, .. }) = self.connections.get_mut(&id) else { return };
        directions[end].segments.clear();
        directions[end].bytes = 0;
        directions[1 - end].delayed_until = time.now + delay;
        self.push(time, id, end, Segment::Eof);
    }

    /// The connections between nodes that have data in flight, each with the sending end.
    pub(crate) fn busy_links(&self) -> Vec<(u64, usize)> {
        let ends = self.links().into_iter().flat_map(|id| [(id, 0), (id, 1)]);
        ends.filter(|&(id, end)| {
            let direction = &self.connections[&id].directions[1 - end];
            direction.bytes > 0 && direction.delayed_until == Moment(0) && !self.is_cut(id, 1 - end)
        })
        .collect()
    }

    /// Resets the connections on which a cut holds back a host's data. A host without power cannot
    /// retransmit that data once the cut heals.
    pub(crate) fn reset_cut_links(&mut self, time: &mut Timeline, host: usize) {
        for id in self.links() {
            let end = self.connections[&id].hosts.iter().position(|it| *it == Some(host));
            if end.is_some_and(|end| self.is_cut(id, 1 - end)) {
                self.reset(time, id);
            }
        }
    }

    /// The connections between nodes.
    pub fn links(&self) -> Vec<u64> {
        let both = |connection: &Connection| connection.hosts.iter().all(Option::is_some);
        self.connections.iter().filter(|(_, c)| both(c)).map(|(id, _)| *id).collect()
    }
}
