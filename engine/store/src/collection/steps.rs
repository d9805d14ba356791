//! Counts the searches in large collections and the changes of their pages, by which tests measure
//! the cost of a command.

use std::cell::Cell;

thread_local! {
    static STEPS: Cell<usize> = const { Cell::new(0) };
}

pub(super) fn count() {
    STEPS.set(STEPS.get() + 1);
}

/// The result of `run`, and the steps that it took.
pub fn steps_of<R>(run: impl FnOnce() -> R) -> (R, usize) {
    let before = STEPS.get();
    (run(), STEPS.get() - before)
}
