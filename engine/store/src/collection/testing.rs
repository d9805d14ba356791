//! Hooks for tests: small pages, and a count of *steps* as the cost of a command. A step is a
//! search in a large collection, a change of a page, a repeated record or a copied KiB of a string.
//!
//! Both are per thread, because `cargo test` enables the feature `testing` for the server too.

use std::cell::Cell;

thread_local! {
    static STEPS: Cell<usize> = const { Cell::new(0) };
    static HAS_SMALL_PAGES: Cell<bool> = const { Cell::new(cfg!(test)) };
}

/// Limits this thread's pages to four elements and its blocks to four pages, so that a few elements
/// cross every boundary. The store's own tests always have these limits.
pub fn use_small_pages() {
    HAS_SMALL_PAGES.set(true);
}

/// Gives this thread the limits of a node, for a test of memory use.
pub fn use_real_pages() {
    HAS_SMALL_PAGES.set(false);
}

/// The limit that replaces both maximums, if any.
pub(super) fn small_limit() -> Option<usize> {
    HAS_SMALL_PAGES.get().then_some(4)
}

pub(super) fn count_step() {
    count_steps(1);
}

pub(crate) fn count_steps(count: usize) {
    STEPS.set(STEPS.get() + count);
}

/// The result of `run`, and the steps that it took.
pub fn steps_of<R>(run: impl FnOnce() -> R) -> (R, usize) {
    let before = STEPS.get();
    (run(), STEPS.get() - before)
}
