//! The web page of the admin port in a real browser. `tests/system/browser/page.js` has the steps.

use std::process::Command;

use crate::harness::ports;
use crate::harness::process::{folder, loadgen, piccolo, run_ok};
use crate::harness::tools::node_modules;

#[test]
#[ignore = "needs node and chromium"]
fn an_operator_follows_a_join_and_a_crash_in_chromium() {
    let mut node = Command::new("node");
    node.env("NODE_PATH", node_modules());
    node.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/system/browser/page.js"));
    node.args([piccolo(), loadgen(), folder("page")]);
    let steps = run_ok(node.args((0..16).map(|_| ports::free().to_string())));
    assert!(steps.contains("saysWhenItsOwnNodeIsGone"), "the last step is missing: {steps}");
}
