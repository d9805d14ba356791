use super::*;

const OLD: ClusterId = ClusterId(1);
const NEW: ClusterId = ClusterId(2);

fn node(cluster: ClusterId) -> Identity {
    Identity::Node { cluster, cluster_name: None }
}

/// Each letter is an address.
fn addresses(letters: &str) -> Vec<String> {
    letters.chars().map(String::from).collect()
}

fn in_old_cluster(guard: ClusterGuard, members: &str) -> ClusterGuard {
    assert_eq!(guard.admit("a", &node(OLD)), Ok(OLD));
    guard.set_members(addresses(members));
    guard
}

fn following(given: &str, members: &str) -> ClusterGuard {
    in_old_cluster(ClusterGuard::new(addresses(given), None), members)
}

/// Tries the addresses from "a" on, where the old, new or a third cluster answers, or a node that
/// is starting, is full or has another password, or nothing.
fn try_addresses(guard: &ClusterGuard, found: &str) {
    for (address, found) in addresses("abcd").iter().zip(found.split(' ')) {
        match found {
            "old" => drop(guard.admit(address, &node(OLD))),
            "new" => drop(guard.admit(address, &node(NEW))),
            "third" => drop(guard.admit(address, &node(ClusterId(3)))),
            "starting" => drop(guard.admit(address, &node(ClusterId::NONE))),
            "full" => guard.record_failure(address, Some(Reason::Busy)),
            "password" => guard.record_failure(address, Some(Reason::Unauthorised)),
            "-" => guard.record_failure(address, None),
            _ => panic!("{found}"),
        }
    }
}

/// Makes one round of attempts in each second, and returns the second in which the guard follows.
fn second_of_following(guard: &ClusterGuard, found: impl Fn(u64) -> &'static str) -> Option<u64> {
    #[expect(clippy::disallowed_methods, reason = "the start of virtual time")]
    let start = Instant::now();
    (0..100).find(|second| {
        try_addresses(guard, found(*second));
        guard.state().review(start + Duration::from_secs(*second));
        guard.cluster() != OLD
    })
}

#[test]
fn a_client_follows_only_what_all_answering_given_addresses_name_while_no_old_node_answers() {
    for (given, members, found, second) in [
        ("a", "abc", "new - -", Some(10)),
        ("ab", "abc", "new - third", Some(10)),
        ("a", "abc", "new password starting", Some(10)),
        ("a", "abc", "new - old", None),
        ("a", "abc", "new - full", None),
        ("a", "abc", "new -", None),
        ("a", "abc", "- new new", None),
        ("ab", "abc", "new third -", None),
        ("ab", "abc", "new password -", None),
        ("ab", "abc", "new starting -", None),
        ("a", "a", "new", Some(0)),
        ("a", "b", "new -", Some(0)),
        ("a", "abc", "new new new", Some(0)),
        ("a", "", "new", Some(10)),
    ] {
        let guard = following(given, members);
        assert_eq!(second_of_following(&guard, |_| found), second, "{given} {members} {found}");
    }
}

#[test]
fn an_answer_of_an_old_node_restarts_the_wait() {
    let found = |second| if second == 9 { "new old -" } else { "new - -" };
    assert_eq!(second_of_following(&following("a", "abc"), found), Some(20));
}

#[test]
fn members_that_only_a_watch_knows_prevent_following_at_once() {
    let guard = following("a", "a");
    guard.record_watch_reply(addresses("ab"));
    assert!(guard.admit("a", &node(NEW)).is_err());
    assert!(!guard.review());
}

#[test]
fn a_guard_that_never_follows_names_the_replacement() {
    let guard = in_old_cluster(ClusterGuard::never_following(addresses("a")), "abc");
    assert_eq!(second_of_following(&guard, |_| "new - -"), None);
    assert_eq!(guard.replacement(), Some(NEW));
}

#[test]
fn a_cluster_with_another_name_is_never_followed() {
    let guard = in_old_cluster(ClusterGuard::new(addresses("a"), Some("shop".to_owned())), "a");
    let named = |name: &str| Identity::Node { cluster: NEW, cluster_name: Some(name.to_owned()) };
    assert!(guard.admit("a", &named("other")).is_err());
    assert!(!guard.review());
    assert_eq!(guard.admit("a", &named("shop")), Ok(NEW));
}
