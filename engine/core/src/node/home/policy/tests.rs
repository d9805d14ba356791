use super::*;

const DAY: u32 = 86_400;

/// Commands per node; and each node's transactions and busy percentage.
type Load = ([u32; 3], u32, u8);

/// The second and the new home of each change. `load` gets the time and whether there is a home.
fn changes(seconds: u32, load: impl Fn(u32, bool) -> Load) -> Vec<(u32, Option<u128>)> {
    let (mut policy, mut home, mut changes) = (Policy::default(), None, Vec::new());
    for second in 1..=seconds {
        let (commands, transactions, busy) = load(second, home.is_some());
        let nodes = [0, 1, 2].map(|at| {
            let mut work = HomeReport::default();
            (work.commands, work.busy_percent) = (commands[at], busy);
            work.transactions = transactions;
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
    for load in [([40, 0, 0], 3, 0), ([600, 200, 200], 0, 10), ([9000, 0, 0], 0, 55)] {
        assert_eq!(changes(600, |_, _| load), [], "{load:?}");
    }
    assert_eq!(changes(600, |at, _| ([u32::from(at % 30 < 10) * 9000, 0, 0], 0, 5)), []);
}

#[test]
fn idleness_ends_no_claim() {
    let load = |at, _| ([0, u32::from(at < 20) * 300, 0], 0, 0);
    assert_eq!(changes(DAY, load), [(15, Some(1))]);
}

#[test]
fn a_load_that_overloads_only_a_home_node_gathers_once() {
    let load = |_, has_home| ([9000, 0, 0], 0, if has_home { 90 } else { 30 });
    assert_eq!(changes(DAY, load), [(15, Some(0)), (25, None)]);
}

#[test]
fn leaders_gather_again_after_an_overload_has_passed() {
    let load = |at, _| ([9000, 0, 0], 0, if (21..=100).contains(&at) { 90 } else { 10 });
    assert_eq!(changes(DAY, load), [(15, Some(0)), (30, None), (115, Some(0))]);
}

#[test]
fn transactions_keep_no_leaders_on_an_overloaded_node() {
    let load = |at, _| ([20_000; 3], 10_000, if at > 20 { 90 } else { 20 });
    assert_eq!(changes(DAY, load), [(15, Some(0)), (30, None)]);
}

#[test]
fn bursts_at_different_nodes_gather_nothing() {
    let load = |at: u32, _| ([0, 1, 2].map(|node| u32::from(at / 10 % 3 == node) * 900), 0, 5);
    assert_eq!(changes(600, load), []);
}

#[test]
fn half_of_the_commands_keep_a_claim() {
    let load = |at, _| match at {
        ..=20 => ([900, 0, 0], 0, 5),
        21..=200 => ([500, 250, 250], 0, 5),
        _ => ([400, 300, 300], 0, 5),
    };
    assert_eq!(changes(600, load), [(15, Some(0)), (260, None)]);
}

#[test]
fn alternating_loads_end_up_with_at_most_one_claim_in_half_an_hour() {
    let others = [([0, 900, 0], 0, 10), ([300; 3], 0, 10), ([90_000, 0, 0], 0, 100)];
    for (other, period) in others.into_iter().flat_map(|it| [5, 20, 70, 200].map(|at| (it, at))) {
        let load = |at: u32, _| [([900, 0, 0], 0, 10), other][(at / period % 2) as usize];
        let all = changes(5400, load);
        let late = all.iter().filter(|(at, _)| *at > 3600);
        assert!(late.count() <= 2, "{other:?} every {period} s: {all:?}");
    }
}
