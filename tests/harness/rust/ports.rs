//! Allocates unused loopback ports, reserved against concurrent runs of these tests.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::process;
use std::sync::{Mutex, PoisonError};

/// The first port. All lie below the ephemeral range of Linux (32768 and up), so that neither a
/// connection nor a listener on port 0 takes the port of a node that is restarting.
const FIRST: u16 = 15_000;
const BLOCKS: u16 = 160;
const BLOCK_PORTS: u16 = 100;

/// A process owns a block of ports for as long as it listens on the block's first port.
#[derive(Debug)]
struct Blocks {
    locks: Vec<TcpListener>,
    unused: Range<u16>,
}

impl Blocks {
    const fn new() -> Self {
        Self { locks: Vec::new(), unused: 0..0 }
    }

    fn take(&mut self) -> u16 {
        loop {
            match self.unused.find(|port| is_free(*port)) {
                Some(port) => return port,
                None => self.reserve(),
            }
        }
    }

    fn reserve(&mut self) {
        // Consecutive runs start at different blocks, away from each other's closing sockets.
        let start = (process::id() % u32::from(BLOCKS)) as u16;
        let mut firsts = (0..BLOCKS).map(|at| FIRST + (start + at) % BLOCKS * BLOCK_PORTS);
        let lock = |first| Some((first, TcpListener::bind((Ipv4Addr::LOCALHOST, first)).ok()?));
        let (first, lock) = firsts.find_map(lock).expect("a free block of ports");
        self.locks.push(lock);
        self.unused = first + 1..first + BLOCK_PORTS;
    }
}

/// Returns a loopback port that is free for both TCP and UDP, a different one on each call.
pub(crate) fn free() -> u16 {
    static OURS: Mutex<Blocks> = Mutex::new(Blocks::new());
    OURS.lock().unwrap_or_else(PoisonError::into_inner).take()
}

fn is_free(port: u16) -> bool {
    let address = (Ipv4Addr::LOCALHOST, port);
    TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok()
}

#[test]
fn a_free_port_can_be_bound_and_is_given_once() {
    let (one, two) = (free(), free());
    assert_ne!(one, two);
    assert!(TcpListener::bind((Ipv4Addr::LOCALHOST, one)).is_ok());
}

#[test]
fn two_runs_get_different_ports() {
    let mut runs = [Blocks::new(), Blocks::new()];
    let mut given = std::collections::BTreeSet::new();
    for at in 0..3 * usize::from(BLOCK_PORTS) {
        let port = runs[at % 2].take();
        assert!(given.insert(port), "{port} was given twice");
    }
}
