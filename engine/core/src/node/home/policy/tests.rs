use super::*;

const DAY: u32 = 86_400;

/// Commands per node; and each node's transactions, conflicts and busy percentage.
type Load = ([u32; 3], u32, u32, u8);

/// The second and the new home of each change. `load` gets the time and whether there is a home.
fn changes(seconds: u32, load: impl Fn(u32, bool) -> Load) -> Vec<(u32, Option<u128>)> {
    let (mut policy, mut home, mut changes) = (Policy::default(), None, Vec::new());
    for second in 1..=seconds {
        let (commands, transactions, conflicts, busy) = load(second, home.is_some());
        let nodes = [0, 1, 2].map(|at| {
            let mut work = HomeReport::default();
            (work.commands, work.busy_percent) = (commands[at], busy);
            (work.transactions, work.conflicts) = (transactions, conflicts);
            NodeWork { node: NodeId(at as u128), can_be_home: true, work }
        });
        let next = match policy.decide(&nodes, home) {
            Decision::Stay => home,
            Decision::Gather(node, _) => Some(node),
            Decision::Spread(_) => None,
        };
        if std::mem::replace(&mut home, next) != next {
            changes.push((second, next.map(|it| it.0)));
        }
    }
    changes
}

#[test]
fn stray_spread_heavy_or_brief_loads_gather_nothing() {
    for load in [([40, 0, 0], 3, 1, 0), ([600, 200, 200], 0, 0, 10), ([9000, 0, 0], 0, 0, 55)] {
        assert_eq!(changes(600, |_, _| load), [], "{load:?}");
    }
    assert_eq!(changes(600, |at, _| ([u32::from(at % 30 < 10) * 9000, 0, 0], 0, 0, 5)), []);
}

#[test]
fn idleness_ends_no_claim() {
    let load = |at, _| ([0, u32::from(at < 20) * 300, 0], 0, 0, 0);
    assert_eq!(changes(DAY, load), [(15, Some(1))]);
}

#[test]
fn a_load_that_overloads_only_a_home_node_gathers_once() {
    let load = |_, has_home| ([9000, 0, 0], 0, 0, if has_home { 90 } else { 30 });
    assert_eq!(changes(DAY, load), [(15, Some(0)), (25, None)]);
}

#[test]
fn leaders_gather_again_after_an_overload_has_passed() {
    let load = |at, _| ([9000, 0, 0], 0, 0, if (21..=100).contains(&at) { 90 } else { 10 });
    assert_eq!(changes(DAY, load), [(15, Some(0)), (30, None), (110, Some(0))]);
}

#[test]
fn load_separates_no_leaders_until_the_transactions_that_conflicted_end() {
    // They are a part of the load, or conflict even at the home node.
    for (transactions, conflicts) in [(1000, 0), (20, 20)] {
        let load = |at, has_home| match (at, has_home) {
            (..=100, false) => ([20; 3], 20, 30, 80),
            (..=100, true) => ([90_000; 3], transactions, conflicts, 100),
            _ => ([90_000; 3], 0, 0, 100),
        };
        assert_eq!(changes(600, load), [(15, Some(0)), (110, None)]);
    }
}

#[test]
fn a_few_transactions_that_conflicted_keep_no_leaders_on_a_saturated_node() {
    for (conflicts, busy) in [(0, 40), (30, 40), (30, 100)] {
        let load = |at, has_home| match (at, has_home) {
            (..=100, _) => ([20; 3], 20, 30, 5),
            (_, true) => ([90_000; 3], 20, 3, 100),
            (_, false) => ([90_000; 3], 20, conflicts, busy),
        };
        assert_eq!(changes(DAY, load), [(15, Some(0)), (110, None)]);
    }
}

#[test]
fn a_few_transactions_keep_the_leaders_once_spreading_has_stalled_all_clients() {
    let load = |at, has_home| match (at, has_home) {
        (..=DAY, false) => ([20; 3], 20, 30, 80),
        _ => ([90_000; 3], u32::from(at <= DAY) * 20, 0, 100),
    };
    let expected = [(15, Some(0)), (25, None), (41, Some(0)), (DAY + 10, None)];
    assert_eq!(changes(DAY + 600, load), expected);
}

#[test]
fn conflicts_between_two_overloads_do_not_keep_the_leaders_in_the_second() {
    let load = |at, has_home: bool| match at {
        ..=100 | 201..=300 => ([20; 3], 20, 30, 5),
        _ => ([90_000; 3], 20, u32::from(!has_home) * 30, 100),
    };
    assert_eq!(changes(DAY, load), [(15, Some(0)), (110, None), (210, Some(0)), (310, None)]);
}

#[test]
fn conflicts_that_alternate_with_overloads_soon_stop_moving_the_leaders() {
    for period in [5, 12, 20, 70, 200] {
        let loads = [([20; 3], 20, 30, 5), ([90_000; 3], 20, 0, 100)];
        let all = changes(7200, |at, _| loads[(at / period % 2) as usize]);
        let late = all.iter().filter(|(at, _)| *at > 5400);
        assert!(late.count() <= 2, "every {period} s: {all:?}");
    }
}

#[test]
fn rare_conflicts_do_not_keep_leaders_on_an_overloaded_node() {
    let load = |at, _| ([20_000; 3], 10_000, 100, if at > 20 { 90 } else { 20 });
    assert_eq!(changes(600, load), [(15, Some(0)), (30, None)]);
}

#[test]
fn alternating_loads_soon_stop_moving_the_leaders() {
    let others = [([0, 900, 0], 0, 0, 10), ([300; 3], 0, 0, 10), ([90_000, 0, 0], 0, 0, 100)];
    for (other, period) in others.into_iter().flat_map(|it| [5, 20, 70, 200].map(|at| (it, at))) {
        let load = |at: u32, _| [([900, 0, 0], 0, 0, 10), other][(at / period % 2) as usize];
        let all = changes(3600, load);
        let late = all.iter().filter(|(at, _)| *at > 1800);
        assert!(late.count() <= 2, "{other:?} every {period} s: {all:?}");
    }
}

#[test]
fn conflicts_that_return_late_after_spreading_soon_keep_the_leaders() {
    for (delay, count) in [(7, 3), (15, 3), (40, 5), (90, 7)] {
        let conflicts_from = std::cell::Cell::new(0);
        let all = changes(DAY, |at, has_home| {
            if has_home {
                conflicts_from.set(at + delay);
            }
            if at < conflicts_from.get() {
                ([90_000; 3], 20, 0, 100)
            } else {
                ([20; 3], 20, 30, 80)
            }
        });
        assert_eq!(all.len(), count, "after {delay} s: {all:?}");
    }
}
