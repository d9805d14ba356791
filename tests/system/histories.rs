//! Clients of real nodes that share keys: is there an order of all their calls in which every
//! answer is right? Drawn and judged by the simulator's own code.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use piccolo_schema::time::Moment;
use piccolo_sim::client::Op;
use piccolo_sim::reply::Value;
use piccolo_sim::sharing::Sharing;
use piccolo_sim::timeline::Timeline;

use crate::harness::cluster::PASSWORD;
use crate::harness::{Client, HANG_LIMIT, Reply, Stopwatch, until};

/// Keys in use at a time. With fewer too much happens at once to be judged.
const KEYS: usize = 6;
const CLIENTS: usize = 8;
/// After which a client gives up a connection: what it asked may be done later, or never.
const PATIENCE: Duration = Duration::from_secs(5);

/// Threads that ask until they are told to end.
#[derive(Debug)]
pub(crate) struct Sharers {
    board: Arc<Board>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Debug)]
struct Board {
    addresses: Vec<SocketAddr>,
    watch: Stopwatch,
    over: AtomicBool,
    /// Connections so far.
    lines: AtomicUsize,
    histories: Mutex<(Timeline, Sharing)>,
}

/// What was seen.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Seen {
    pub(crate) calls: usize,
    pub(crate) unknown: usize,
    pub(crate) refused: usize,
    /// Keys on which too much happened at once to be judged, of all.
    pub(crate) crowded: (usize, usize),
}

impl Sharers {
    /// Each client asks one node, and the next one when its connection ends.
    pub(crate) fn start(addresses: Vec<SocketAddr>, seed: u64) -> Self {
        let histories = Mutex::new((Timeline::new(seed), Sharing::default()));
        let (over, lines) = (AtomicBool::new(false), AtomicUsize::new(0));
        let watch = Stopwatch::start();
        let board = Arc::new(Board { addresses, watch, over, lines, histories });
        let thread = |at| {
            let board = Arc::clone(&board);
            std::thread::spawn(move || board.ask_until_over(at))
        };
        Self { threads: (0..CLIENTS).map(thread).collect(), board }
    }

    /// Waits until the clients have made more than so many calls in all.
    #[track_caller]
    pub(crate) fn wait_for_calls(&self, calls: usize) {
        until(HANG_LIMIT, "the clients have made enough calls", || {
            let made = self.board.note(|_, sharing| sharing.calls());
            (made > calls).then_some(()).ok_or(format!("{made} calls"))
        });
    }

    /// Ends the clients and judges what they were told.
    #[track_caller]
    pub(crate) fn judge(self) -> Seen {
        self.board.over.store(true, Ordering::Relaxed);
        for thread in self.threads {
            thread.join().expect("a client was told what nobody may be told");
        }
        let histories = self.board.histories.lock().expect("all clients ended well");
        let sharing = &histories.1;
        let crowded = sharing.judge().unwrap_or_else(|story| panic!("{story}"));
        let Sharing { unknown, refused, .. } = *sharing;
        Seen { calls: sharing.calls(), unknown, refused, crowded: (crowded, sharing.keys()) }
    }
}

impl Board {
    fn ask_until_over(&self, first: usize) {
        for at in first.. {
            if self.over.load(Ordering::Relaxed) {
                return;
            }
            // A node that is down refuses at once, and the next one is asked.
            let Ok(mut client) = login(self.addresses[at % self.addresses.len()]) else { continue };
            let line = self.lines.fetch_add(1, Ordering::Relaxed);
            let mut open = true;
            while open && !self.over.load(Ordering::Relaxed) {
                open = self.ask(&mut client, line).is_ok();
            }
        }
    }

    /// Asks one thing and notes the answer.
    fn ask(&self, client: &mut Client, line: usize) -> io::Result<()> {
        let (bytes, op) = self.note(|time, sharing| sharing.ask(time, line, KEYS, false));
        let Op::Shared(key, call) = op else { unreachable!("a call on a shared key") };
        let reply = client.send(&bytes).and_then(|()| client.receive());
        self.note(|time, sharing| match &reply {
            Ok(reply) => {
                let wrong = sharing.answer(key, call, &value(reply), time.now.0);
                assert_eq!(wrong, None, "{}", String::from_utf8_lossy(&bytes));
            }
            Err(_) => sharing.lose(key, call),
        });
        reply.map(|_| ())
    }

    /// Does something with the histories at the time that it is.
    fn note<T>(&self, does: impl FnOnce(&mut Timeline, &mut Sharing) -> T) -> T {
        let mut histories = self.histories.lock().expect("no other client failed");
        let (time, sharing) = &mut *histories;
        time.now = Moment(self.watch.passed().as_micros() as u64);
        does(time, sharing)
    }
}

fn login(address: SocketAddr) -> io::Result<Client> {
    let mut client = Client::try_connect(address)?;
    client.stream().set_read_timeout(Some(PATIENCE))?;
    match client.try_call(&["AUTH", PASSWORD])? {
        reply if reply == Reply::ok() => Ok(client),
        other => Err(io::Error::other(other.text())),
    }
}

fn value(reply: &Reply) -> Value {
    match reply {
        Reply::Simple(text) => Value::Status(text.clone()),
        Reply::Error(text) => Value::Error(text.clone()),
        Reply::Integer(number) => Value::Integer(*number),
        Reply::Bulk(bytes) => Value::Bulk(Some(bytes.clone())),
        Reply::Null => Value::Bulk(None),
        Reply::Array(_) => unreachable!("nothing is asked that has several answers"),
    }
}
