//! The proxy between the nodes of `piccolo dev`, which implements `cut`.
//!
//! Each node advertises a peer address at which the proxy listens, and itself listens on another
//! port. So a cut needs neither root nor any code in a node. The proxy knows the sender of a
//! datagram by its address, and the sender of a link by the node id in the link's hello.

mod opening;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{self, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use piccolo_schema::ids::NodeId;
use piccolo_schema::limits::DATAGRAM_BYTES_MAX;
use rustix::net::{Shutdown, shutdown};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::runtime::{Builder, Handle};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use self::opening::{Caller, Opening, relay_marker};
use super::cuts::Cuts;
use super::ports::loopback_address;
use super::stopwatch::Stopwatch;

/// How much is read from a link at once, and how much may precede the end of its hello.
const BUFFER_BYTES: usize = 64 << 10;

/// How often a link that is cut checks whether the cut has ended.
const HEAL_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// When a node's kernel would give up on unacknowledged bytes (its `TCP_USER_TIMEOUT`).
const SEND_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum number of gossip addresses. Datagrams from further addresses are dropped.
const ADDRESSES_MAX: usize = 256;

/// How many ports are tried for a node. A port that is free for TCP is rarely taken for UDP.
const PORT_ATTEMPTS_MAX: usize = 16;

/// Each link takes two files, and 32 nodes have thousands of links.
const OPEN_FILES_WANTED: u64 = 1 << 16;

/// The handle of the proxy's thread.
#[derive(Debug)]
pub(super) struct Proxy {
    runtime: Handle,
    shared: Shared,
    /// The tasks that own the advertised address of each running node, by its index.
    listeners: BTreeMap<usize, [JoinHandle<()>; 2]>,
}

#[derive(Debug, Clone, Default)]
struct Shared(Arc<Mutex<Routes>>);

#[derive(Debug, Default)]
struct Routes {
    cuts: Cuts,
    /// The index of the node that sends gossip from each address.
    index_by_address: BTreeMap<SocketAddr, usize>,
    /// The index of the node that has each id.
    index_by_id: BTreeMap<NodeId, usize>,
    /// The socket that forwards the datagrams from each address, and so receives their replies.
    sockets: BTreeMap<SocketAddr, net::UdpSocket>,
}

/// The two ends of a link.
#[derive(Clone)]
struct Ends {
    shared: Shared,
    caller: Caller,
    to_index: usize,
}

impl Proxy {
    /// Starts the thread, which runs until `dev` exits.
    pub(super) fn start() -> io::Result<Self> {
        drop(piccolo_program::open_files::raise(OPEN_FILES_WANTED));
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let run = move || runtime.block_on(std::future::pending::<()>());
        std::thread::Builder::new().name("proxy".into()).spawn(run)?;
        Ok(Self { runtime: handle, shared: Shared::default(), listeners: BTreeMap::new() })
    }

    /// Listens at the `advertised` address of a node, and forwards to the returned address, at
    /// which the node must listen.
    pub(super) fn open(&mut self, index: usize, advertised: SocketAddr) -> io::Result<SocketAddr> {
        let _context = self.runtime.enter();
        let listener = net::TcpListener::bind(advertised)?;
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        let mut routes = self.shared.lock();
        let node = routes.find_free_address()?;
        routes.index_by_address.retain(|_, other| *other != index);
        routes.index_by_address.insert(node, index);
        let datagrams = routes.listen_for_datagrams(&self.shared, advertised, node)?;
        let links = tokio::spawn(accept_links(self.shared.clone(), listener, index, node));
        self.listeners.insert(index, [datagrams, links]);
        Ok(node)
    }

    /// Frees the peer address of a node that has exited, so that connections to it are refused.
    pub(super) fn close(&mut self, index: usize) {
        for task in self.listeners.remove(&index).into_iter().flatten() {
            task.abort();
            drop(self.runtime.block_on(task));
        }
        let Routes { sockets, index_by_address, .. } = &mut *self.shared.lock();
        sockets.retain(|node, _| index_by_address.get(node) != Some(&index));
    }

    pub(super) fn set_cuts(&self, cuts: &Cuts) {
        self.shared.lock().cuts.clone_from(cuts);
    }

    /// Records an id of a node. The links of an unidentified node wait during any cut.
    pub(super) fn identify(&self, id: NodeId, index: usize) {
        self.shared.lock().index_by_id.insert(id, index);
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Routes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Routes {
    /// An address for a node. The system chooses the port, since the ports between the nodes may
    /// belong to a second cluster. Another node may not have bound its own address yet.
    fn find_free_address(&self) -> io::Result<SocketAddr> {
        for _ in 0..PORT_ATTEMPTS_MAX {
            let address = net::TcpListener::bind(loopback_address(0))?.local_addr()?;
            if !self.sockets.contains_key(&address) && net::UdpSocket::bind(address).is_ok() {
                return Ok(address);
            }
        }
        Err(ErrorKind::AddrInUse.into())
    }

    /// Binds `address`, and starts the task that forwards its datagrams to `node`.
    fn listen_for_datagrams(
        &mut self,
        shared: &Shared,
        address: SocketAddr,
        node: SocketAddr,
    ) -> io::Result<JoinHandle<()>> {
        let socket = net::UdpSocket::bind(address)?;
        socket.set_nonblocking(true)?;
        let (receiver, shared) = (UdpSocket::from_std(socket.try_clone()?)?, shared.clone());
        self.sockets.insert(node, socket);
        Ok(tokio::spawn(async move {
            let mut buffer = [0; DATAGRAM_BYTES_MAX + 1];
            loop {
                if let Ok((bytes, from)) = receiver.recv_from(&mut buffer).await {
                    shared.lock().forward(&shared, &buffer[..bytes], from, node);
                }
            }
        }))
    }

    /// Sends the datagram from the sender's advertised address, unless a cut drops it.
    fn forward(&mut self, shared: &Shared, datagram: &[u8], from: SocketAddr, to: SocketAddr) {
        let index = |address| self.index_by_address.get(&address).copied();
        if self.cuts.separates(index(from), index(to)) {
            return;
        }
        // A node that was started outside `dev` gets an address for its replies, as from a NAT.
        if !self.sockets.contains_key(&from) && self.sockets.len() < ADDRESSES_MAX {
            drop(self.listen_for_datagrams(shared, loopback_address(0), from));
        }
        if let Some(socket) = self.sockets.get(&from) {
            drop(socket.send_to(datagram, to));
        }
    }
}

impl Ends {
    fn is_cut(&self) -> bool {
        let routes = self.shared.lock();
        let from_index = match self.caller {
            Caller::Origin(id) => routes.index_by_id.get(&id).copied(),
            Caller::Relay(index) => Some(index),
        };
        routes.cuts.separates(from_index, Some(self.to_index))
    }
}

async fn accept_links(shared: Shared, listener: TcpListener, index: usize, node: SocketAddr) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(tokio::spawn(connect(shared.clone(), stream, index, node))),
            // Without a free file, the next attempt would fail at once too.
            Err(_) => sleep(HEAL_POLL_INTERVAL).await,
        }
    }
}

/// Reads the hello of a link, waits while the link is cut, and then connects it to `node`.
async fn connect(
    shared: Shared,
    caller: TcpStream,
    to_index: usize,
    node: SocketAddr,
) -> io::Result<()> {
    let mut received = Vec::new();
    let opening = loop {
        read_more(&caller, &mut received).await?;
        if let Some(opening) = Opening::read(&received) {
            break opening;
        }
    };
    let ends = Ends { shared, caller: opening.caller, to_index };
    while ends.is_cut() {
        // The read fails when the caller gives up.
        timeout(HEAL_POLL_INTERVAL, read_more(&caller, &mut received)).await.unwrap_or(Ok(()))?;
    }
    let (caller, callee) = (Arc::new(caller), Arc::new(TcpStream::connect(node).await?));
    caller.set_nodelay(true)?;
    callee.set_nodelay(true)?;
    write_all(&callee, &received).await?;
    let marker = if opening.asks_for_relay { relay_marker(to_index) } else { Vec::new() };
    tokio::spawn(copy(ends.clone(), Arc::clone(&callee), Arc::clone(&caller), Vec::new()));
    tokio::spawn(copy(ends, caller, callee, marker));
    Ok(())
}

/// Copies one direction of a link, with `buffer` in front of the first bytes. After a cut has
/// dropped bytes, their sender times out, and the receiver notices nothing until the cut ends.
async fn copy(ends: Ends, from: Arc<TcpStream>, to: Arc<TcpStream>, mut buffer: Vec<u8>) {
    let closed = loop {
        match read_more(&from, &mut buffer).await {
            _ if ends.is_cut() => break Shutdown::Both,
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => break Shutdown::Write,
            Ok(()) if write_all(&to, &buffer).await.is_ok() => buffer.clear(),
            _ => break Shutdown::Both,
        }
    };
    let mut unacknowledged_since = Some(Stopwatch::start());
    while ends.is_cut() {
        if unacknowledged_since.take_if(|since| since.elapsed() >= SEND_TIMEOUT).is_some() {
            shutdown(&*from, Shutdown::Write).unwrap_or_default();
        }
        sleep(HEAL_POLL_INTERVAL).await;
    }
    shutdown(&*to, closed).unwrap_or_default();
}

/// Appends at least one byte to `received`. The end of the stream is an error.
async fn read_more(stream: &TcpStream, received: &mut Vec<u8>) -> io::Result<()> {
    loop {
        stream.readable().await?;
        match try_read(stream, received) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            outcome => return outcome.map(drop),
        }
    }
}

/// Reads without waiting, up to a length of `BUFFER_BYTES`. The links share one buffer, since
/// most of them are idle.
fn try_read(stream: &TcpStream, received: &mut Vec<u8>) -> io::Result<usize> {
    thread_local!(static BUFFER: RefCell<Vec<u8>> = vec![0; BUFFER_BYTES].into());
    BUFFER.with_borrow_mut(|buffer| {
        let bytes = stream.try_read(&mut buffer[..BUFFER_BYTES - received.len()])?;
        received.extend_from_slice(&buffer[..bytes]);
        Ok(bytes)
    })
}

async fn write_all(stream: &TcpStream, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        stream.writable().await?;
        match stream.try_write(bytes) {
            Ok(written) => bytes = &bytes[written..],
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
