//! The links of one worker thread, at most one per client and node, and their epoll events.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use mio::event::Event;
use mio::{Events, Poll, Registry, Token};

use crate::clock::{MILLISECOND, SECOND};
use crate::link::{Link, LinkError};
use crate::protocol::{Answer, HandshakeSettings, Protocol, ProtocolError};
use crate::slot_map::SlotMap;

/// The delay before a link reconnects, in nanoseconds.
pub(crate) const RECONNECT_DELAY_NANOS: u64 = 100 * MILLISECOND;
/// Maximum events per poll; the others wait for the next.
pub(crate) const EVENTS_PER_POLL_MAX: usize = 1024;

/// A worker's links and the slot map that routes to them. `F` is the context of a request.
#[derive(Debug)]
pub(crate) struct LinkPool<P, F> {
    pub(crate) links: Vec<Link<P, F>>,
    pub(crate) slots: SlotMap,
    /// Requests that got MOVED, each with the `SLOT HOST:PORT`, for the worker to resend.
    pub(crate) redirected_requests: Vec<(F, Vec<u8>)>,
    /// For each link, its client.
    client_by_link: Vec<usize>,
    /// For each client, its links, indexed like the nodes of the slot map.
    links_by_client: Vec<Vec<Option<usize>>>,
    poll: Poll,
    handshake: HandshakeSettings,
    /// The scratch buffer into which all links read.
    read_buffer: Vec<u8>,
    /// The earliest time of the next slot map refresh.
    next_slot_map_refresh_at: u64,
}

impl<P: Protocol, F> LinkPool<P, F> {
    pub(crate) fn new(
        clients: usize,
        slots: SlotMap,
        handshake: HandshakeSettings,
    ) -> Result<Self, String> {
        Ok(Self {
            links: Vec::new(),
            slots,
            redirected_requests: Vec::new(),
            client_by_link: Vec::new(),
            links_by_client: vec![Vec::new(); clients],
            poll: Poll::new().map_err(|error| format!("epoll: {error}"))?,
            handshake,
            read_buffer: Vec::new(),
            next_slot_map_refresh_at: 0,
        })
    }

    /// The Mio registry of this pool's poll.
    pub(crate) fn registry(&self) -> &Registry {
        self.poll.registry()
    }

    /// The index in `links` of the client's link to a node, if it has one.
    #[inline]
    pub(crate) fn find_link(&self, client: usize, node: usize) -> Option<usize> {
        *self.links_by_client[client].get(node)?
    }

    /// Creates the client's link to a node, without connecting it. Returns the link's index.
    pub(crate) fn add_link(&mut self, client: usize, node: usize) -> usize {
        let link = self.links.len();
        self.links.push(Link::new(self.slots.nodes()[node], P::new(&self.handshake)));
        self.client_by_link.push(client);
        let links = &mut self.links_by_client[client];
        links.resize(links.len().max(node + 1), None);
        links[node] = Some(link);
        link
    }

    pub(crate) fn client_of(&self, link: usize) -> usize {
        self.client_by_link[link]
    }

    /// The index in the slot map of a link's node.
    pub(crate) fn node_of(&self, link: usize) -> usize {
        let links = &self.links_by_client[self.client_of(link)];
        links.iter().position(|other| *other == Some(link)).unwrap_or(0)
    }

    pub(crate) fn links_of(&self, client: usize) -> Vec<usize> {
        self.links_by_client[client].iter().flatten().copied().collect()
    }

    /// Starts connecting the link with this index, without waiting for the connection.
    pub(crate) fn connect(&mut self, link: usize) -> io::Result<()> {
        self.links[link].connect(self.poll.registry(), Token(link), &self.handshake)
    }

    /// Flushes all links of `client`, and returns the first error.
    pub(crate) fn flush_client(&mut self, client: usize) -> Result<(), LinkError> {
        let links = self.links_by_client[client].iter().flatten();
        links.map(|link| self.links[*link].flush()).fold(Ok(()), Result::and)
    }

    /// Reads a link's answers. Redirects go to [`Self::redirected_requests`], all others to `sink`.
    #[inline]
    pub(crate) fn read(
        &mut self,
        link: usize,
        mut sink: impl FnMut(F, Answer<'_>),
    ) -> Result<(), LinkError> {
        self.links[link].read(&mut self.read_buffer, &mut |request, answer| match answer {
            Answer::Moved(to) => self.redirected_requests.push((request, to.to_vec())),
            _ => sink(request, answer),
        })
    }

    /// Closes the link with this index. Each of its requests in flight goes to `sink` as lost.
    pub(crate) fn close(&mut self, link: usize, mut sink: impl FnMut(F, Answer<'_>)) {
        self.links[link].close(self.poll.registry(), &mut sink);
    }

    /// Tells the guard of a link's error. Returns whether the error must end the run: a rejected
    /// login does not if another cluster may have taken the address.
    pub(crate) fn record_error(&self, link: usize, error: &LinkError) -> bool {
        let Some(guard) = &self.handshake.guard else { return error.is_permanent() };
        error.report_to(guard, self.links[link].address);
        guard.review();
        let may_be_foreign = guard.cluster().is_some()
            && matches!(error, LinkError::Protocol(ProtocolError::HandshakeRejected(_)))
            && self.links.iter().any(Link::is_open);
        error.is_permanent() && !may_be_foreign
    }

    /// Refreshes the slot map from a node other than `failed_node`, at most once per second. If no
    /// node answers, the old map stays. Blocks while it queries the nodes.
    pub(crate) fn refresh_slot_map(&mut self, failed_node: SocketAddr, now: u64) {
        if now < self.next_slot_map_refresh_at {
            return;
        }
        self.next_slot_map_refresh_at = now + SECOND;
        let mut nodes = self.slots.nodes().to_vec();
        let known = self.handshake.guard.iter().flat_map(|it| it.addresses_after(Vec::new()));
        let known = known.filter_map(|address| address.parse().ok());
        nodes.extend(known.filter(|address| !self.slots.nodes().contains(address)));
        for other in nodes.into_iter().filter(|node| *node != failed_node) {
            if self.slots.refresh(other, &self.handshake).is_ok() {
                break;
            }
        }
    }

    /// Waits for events for at most `nanos`; a signal interrupts the wait.
    pub(crate) fn wait(&mut self, events: &mut Events, nanos: u64) -> Result<(), String> {
        match self.poll.poll(events, Some(Duration::from_nanos(nanos))) {
            Err(error) if error.kind() != ErrorKind::Interrupted => Err(format!("epoll: {error}")),
            _ => Ok(()),
        }
    }
}

/// The callbacks of a worker for the socket events of its links. A link's token is its index.
pub(crate) trait LinkEventHandler {
    /// The link is writable, possibly because it has just connected.
    fn on_writable(&mut self, link: usize) -> Result<(), LinkError>;

    /// The link has something to read, or was closed.
    fn on_readable(&mut self, link: usize) -> Result<(), LinkError>;

    /// The link has failed. Returning an error aborts the run.
    fn on_link_error(&mut self, link: usize, error: &LinkError) -> Result<(), String>;

    /// Handles link events. Writability comes first, since it completes a pending connect.
    fn handle_events<'a>(&mut self, events: impl Iterator<Item = &'a Event>) -> Result<(), String> {
        for event in events {
            let link = event.token().0;
            let mut result = if event.is_writable() { self.on_writable(link) } else { Ok(()) };
            if result.is_ok() && (event.is_readable() || event.is_read_closed()) {
                result = self.on_readable(link);
            }
            result.or_else(|error| self.on_link_error(link, &error))?;
        }
        Ok(())
    }
}
