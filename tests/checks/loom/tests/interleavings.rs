//! Loom tests that explore every interleaving of the atomics shared between threads.
//!
//! Loom cannot see into the queues of `crossbeam`. A counter stands in for a queue, with the
//! weakest ordering that the queue guarantees: release on push, acquire on pop.
#![cfg(test)]

#[path = "../../../../engine/src/io/sleep_flag.rs"]
mod sleep_flag;

#[path = "../../../../engine/core/src/lease_grants/atomic_lease.rs"]
#[expect(dead_code, reason = "what one thread alone does needs no interleavings")]
mod atomic_lease;

use atomic_lease::AtomicLease;
use loom::sync::Arc;
use loom::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Acquire, Ordering::Release};
use sleep_flag::SleepFlag;

/// The length of a reader's queue, and the wake-up that its `Poll` would see.
#[derive(Default)]
struct Shared {
    written: AtomicUsize,
    woken: AtomicBool,
}

/// If the reader finds the queue empty and sleeps, a concurrent writer wakes it.
#[test]
fn a_wake_up_is_never_lost() {
    loom::model(|| {
        let flag = Arc::new(SleepFlag::new());
        let shared = Arc::new(Shared::default());
        let writer = {
            let (flag, shared) = (flag.clone(), shared.clone());
            loom::thread::spawn(move || {
                shared.written.store(1, Release);
                if flag.must_wake() {
                    shared.woken.store(true, Release);
                }
            })
        };
        flag.announce();
        let sleeps = shared.written.load(Acquire) == 0;
        writer.join().unwrap();
        if sleeps {
            assert!(shared.woken.load(Acquire), "asleep with something to read");
        }
        flag.awake();
        assert!(!flag.must_wake(), "a thread that is awake is woken");
    });
}

/// Of two writers at least one wakes a sleeping reader.
#[test]
#[ignore = "needs more time than `cargo test` has"]
fn one_of_two_writers_wakes_the_reader() {
    loom::model(|| {
        let flag = Arc::new(SleepFlag::new());
        let shared = Arc::new(Shared::default());
        let writers: Vec<_> = (0..2)
            .map(|_| {
                let (flag, shared) = (flag.clone(), shared.clone());
                loom::thread::spawn(move || {
                    shared.written.fetch_add(1, Release);
                    if flag.must_wake() {
                        shared.woken.store(true, Release);
                    }
                })
            })
            .collect();
        flag.announce();
        let sleeps = shared.written.load(Acquire) == 0;
        for writer in writers {
            writer.join().unwrap();
        }
        if sleeps {
            assert!(shared.woken.load(Acquire), "asleep with something to read");
        }
    });
}

/// An expired lease grant is renewed while two slots vote against its holder. Either the renewal
/// wins and no slot votes, or the epoch ends exactly once and later replies carry the new epoch.
#[test]
fn a_lease_grant_is_renewed_or_withdrawn_but_never_both() {
    loom::model(|| {
        let lease = Arc::new(AtomicLease::new());
        let epoch = lease.renew(10);
        let voters: Vec<_> = (0..2)
            .map(|_| {
                let lease = lease.clone();
                loom::thread::spawn(move || lease.withdraw(epoch, 10))
            })
            .collect();
        let granted_epoch = lease.renew(20);
        let votes: Vec<bool> = voters.into_iter().map(|voter| voter.join().unwrap()).collect();
        assert_eq!(votes.contains(&true), lease.get().0 > epoch);
        assert!(lease.get().0 <= epoch + 1, "one expiry ends one epoch");
        // A node that was granted a lease in this epoch relies on it until time 20.
        assert!(
            granted_epoch > epoch || !votes.contains(&true),
            "a slot voted against a granted lease"
        );
    });
}
