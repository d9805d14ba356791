//! Runs the same tests on each variant that this system has, whichever is selected.
#![allow(clippy::duplicate_mod, reason = "one copy of the tests for each variant")]

#[cfg(target_os = "linux")]
#[path = "tests"]
mod linux {
    use crate::linux as os;
    mod calls;
    mod memory;
}

#[path = "tests"]
mod portable {
    use crate::portable as os;
    mod calls;
    mod memory;
}

#[test]
fn resource_usage_counts_bytes_and_cpu_time() {
    let read = || crate::ResourceUsage::read().unwrap();
    let before = read();
    let filled = std::hint::black_box(vec![1_u8; 32 << 20]);
    let after = read();
    assert!((filled.len() as u64..16 << 30).contains(&after.resident_bytes), "{after:?}");
    assert!(after.user_time + after.system_time > before.user_time + before.system_time);
}
