//! Backups of five nodes under transactions, restored on three. `PICCOLO_BACKUP_KEYS` is the number
//! of other keys in each of two databases, and `PICCOLO_BACKUPS` the number of backups.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::thread;

use super::{assert_filled, backup, call, fill, restore};
use crate::harness::process::{run_ok, show};
use crate::harness::resp::command;
use crate::harness::{Client, Cluster, HANG_TIMEOUT, Reply, cpu, until};

const WRITERS: usize = 20;
const SCRIPT: &str = "for _, key in ipairs(KEYS) do redis.call('incr', key) end";

/// Increments its keys together. Writers differ in MULTI or script, and in one slot or several.
#[derive(Clone, Copy)]
struct Writer(usize);

impl Writer {
    fn select(self, client: &mut Client) {
        call(client, if self.0 < 4 { "SELECT 16" } else { "SELECT 0" });
    }

    fn keys(self) -> [String; 4] {
        ["a", "b", "c", "d"].map(|name| format!("{name}:{}", self.0))
    }

    /// Counts acknowledged transactions, until the counter is dropped.
    fn run(self, mut client: Client, acknowledged: &Weak<AtomicU64>) {
        self.select(&mut client);
        let keys @ [a, b, c, d] = &self.keys();
        let commands = if self.0.is_multiple_of(2) {
            vec![command(&["EVAL", SCRIPT, "4", a, b, c, d])]
        } else {
            let increments = keys.iter().map(|key| command(&["INCR", key])).collect();
            [vec![command(&["MULTI"])], increments, vec![command(&["EXEC"])]].concat()
        };
        while let Some(acknowledged) = acknowledged.upgrade() {
            client.send(&commands.concat()).unwrap();
            let replies: Vec<_> = commands.iter().map(|_| client.receive().unwrap()).collect();
            assert_eq!(replies.iter().find_map(Reply::error), None);
            acknowledged.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// The number of its transactions, or the keys' values if one is torn.
    fn read(self, client: &mut Client) -> Result<u64, [u64; 4]> {
        self.select(client);
        let values = self.keys().map(|key| client.call(&["GET", &key]).text().parse().unwrap_or(0));
        if values == [values[0]; 4] { Ok(values[0]) } else { Err(values) }
    }
}

fn size(variable: &str, default: usize) -> usize {
    std::env::var(variable).map_or(default, |text| text.parse().unwrap())
}

#[test]
#[ignore = "needs an optimized build"]
fn a_backup_of_five_nodes_has_all_acknowledged_writes_and_no_torn_transaction() {
    let (_cpu, keys) = (cpu::reserve(), size("PICCOLO_BACKUP_KEYS", 3000));
    let source = Cluster::start("backup-five", 5, &["--shards", "2"]);
    let mut client = source.nodes[0].connect();
    for line in ["SELECT 0", "SELECT 16"] {
        call(&mut client, line);
        fill(&mut client, keys);
    }
    let backups: Vec<_> = thread::scope(|scope| {
        let counters = [(); WRITERS].map(|()| Arc::new(AtomicU64::new(0)));
        for (at, counter) in counters.iter().map(Arc::downgrade).enumerate() {
            let client = source.nodes[at % 5].connect();
            scope.spawn(move || Writer(at).run(client, &counter));
        }
        for writer in [0, 1, 4, 5].map(Writer) {
            until(HANG_TIMEOUT, "the check fails for a copy that is read key by key", || {
                writer.read(&mut client).err().ok_or_else(String::new)
            });
        }
        let take = |at: usize| {
            let before = counters.each_ref().map(|it| it.load(Ordering::SeqCst));
            let file = source.folder.join(format!("{at}.backup"));
            run_ok(&mut backup(&file, source.nodes[at % 5].client));
            (file, before)
        };
        (0..size("PICCOLO_BACKUPS", 2)).map(take).collect()
    });

    let target = Cluster::start("backup-three", 3, &["--shards", "1"]);
    let mut client = target.nodes[0].connect();
    for (file, before) in backups {
        call(&mut client, "FLUSHALL");
        run_ok(&mut restore(&file, target.nodes[1].client));
        let read = |at| Writer(at).read(&mut client).expect("no torn transaction");
        let restored: [u64; WRITERS] = std::array::from_fn(read);
        assert!(restored.iter().zip(&before).all(|(has, needs)| has >= needs), "{restored:?}");
        for line in ["SELECT 0", "SELECT 16"] {
            call(&mut client, line);
            assert_filled(&mut client, keys);
        }
        let [before, restored] = [before, restored].map(|it| it.iter().sum::<u64>());
        show(&format!("{before} transactions before the backup, {restored} restored, none torn\n"));
        std::fs::remove_file(file).unwrap();
    }
}
