//! Lets a node stop an export on one of its threads, before that takes too much of its disk.
//!
//! The guard belongs to the thread, since every layer of an export may write a temporary file.

use std::cell::RefCell;
use std::io;

/// Gets the size of each write before it is made. Its error fails that write.
pub(crate) type WriteGuard = Box<dyn Fn(usize) -> io::Result<()>>;

thread_local! {
    static GUARD: RefCell<Option<WriteGuard>> = const { RefCell::new(None) };
}

pub(crate) fn with<T>(guard: WriteGuard, run: impl FnOnce() -> T) -> T {
    let outer = GUARD.replace(Some(guard));
    let result = run();
    GUARD.set(outer);
    result
}

pub(crate) fn check(bytes: usize) -> io::Result<()> {
    GUARD.with_borrow(|guard| guard.as_ref().map_or(Ok(()), |guard| guard(bytes)))
}
