mod connections;

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use piccolo_admin_api::cache::CacheStatus;
use piccolo_admin_api::status::{
    MemberState, MemberStatus, MovesHealth, NodeHealth, RangeStatus, ReactorCounts, ShardStatus,
    SlotRangeStatus,
};
use piccolo_cli::http::{self, HttpResponse};
use piccolo_core::shard::SharedCounters;
use serde_json::Value;

use super::*;

/// Far longer than a reply takes; a test that waits this long has failed.
const TIMEOUT: Duration = Duration::from_secs(20);

fn member(name: &str, state: MemberState) -> MemberStatus {
    MemberStatus {
        name: name.into(),
        id: format!("id of {name}"),
        state,
        lapsed: false,
        peer: format!("{name}:7380"),
        client: format!("{name}:7379"),
        cluster_client: format!("{name}:7382"),
        admin: format!("{name}:7381"),
        zone: String::new(),
        weight: 1,
        shards: 2,
    }
}

/// A node that has `slots_left` slots to migrate.
fn health(name: &str, slots_left: u32) -> NodeHealth {
    let seconds_left = (slots_left > 0).then_some(7);
    NodeHealth {
        name: name.into(),
        slots_led: 8000,
        moves: MovesHealth { slots_left, slots_done: 5, bytes_done: 100, seconds_left },
        ..NodeHealth::default()
    }
}

pub(super) fn status() -> Status {
    let owned = |first, last, owner: &str| RangeStatus { first, last, owners: vec![owner.into()] };
    let led = |first, last, leader: Option<&str>| SlotRangeStatus {
        first,
        last,
        leader: leader.map(Into::into),
    };
    Status {
        disk: None,
        cluster: Some("c1".into()),
        name: "anna".into(),
        id: "id of anna".into(),
        version: "0.1.0".into(),
        uptime_seconds: 5,
        majority: true,
        ready: true,
        not_ready_because: None,
        foreign_seed: None,
        founding: None,
        leaving: false,
        departure: None,
        members: vec![member("anna", MemberState::Alive), member("ben", MemberState::Alive)],
        ring: vec![owned(0, 8191, "anna"), owned(8192, 16383, "ben")],
        ring_digest: "d1".into(),
        slots: vec![led(0, 99, None), led(100, 16383, Some("ben"))],
        shards: vec![ShardStatus { slots_led: 7, keys: 70, ..ShardStatus::default() }],
        cluster_keys: vec!["0011aabb".into()],
        copies: 3,
        moves_paused: false,
        nodes: vec![health("anna", 30), health("ben", 0)],
        unreachable: Vec::new(),
        links_down: Vec::new(),
        counts: ReactorCounts::default(),
    }
}

/// A running admin listener.
struct Admin {
    address: SocketAddr,
    view: Arc<View>,
    requests: Arc<Requests>,
    woken: Arc<AtomicUsize>,
    handle: AdminHandle,
}

impl Admin {
    fn start(limits: Limits) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let view = Arc::new(View::new(status()));
        let woken = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&woken);
        let wake = move || {
            count.fetch_add(1, Ordering::SeqCst);
        };
        let requests = Arc::new(Requests::new(wake));
        let shared: Arc<[SharedCounters]> = [SharedCounters::default()].into();
        let metrics = Metrics::new(Arc::clone(&view), shared, Arc::default());
        let socket = AdminSocket { listener, access: Access::default() };
        let handle = start(
            socket,
            Arc::clone(&view),
            Arc::clone(&requests),
            metrics,
            limits,
            Arc::default(),
        );
        let handle = handle.unwrap();
        Self { address, view, requests, woken, handle }
    }

    fn request(&self, method: &str, path: &str) -> HttpResponse {
        http::exchange(method, &self.address.to_string(), path, TIMEOUT).unwrap()
    }

    fn json(&self, path: &str) -> Value {
        let answer = self.request("GET", path);
        assert_eq!(answer.status, 200, "{path}");
        serde_json::from_slice(&answer.body).unwrap()
    }

    fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(self.address).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream
    }
}

/// Reads until the other side closes; panics if it does not close in time.
fn read_until_closed(stream: &mut TcpStream) -> String {
    let mut bytes = Vec::new();
    match stream.read_to_end(&mut bytes) {
        Ok(_) => {}
        // The server closed with unread input.
        Err(error) if error.kind() == ErrorKind::ConnectionReset => {}
        Err(error) => panic!("not closed in time: {error}"),
    }
    String::from_utf8(bytes).unwrap()
}

#[test]
fn every_path_answers() {
    let admin = Admin::start(Limits::default());
    assert_eq!(admin.json("/livez")["live"], true);
    assert_eq!(admin.json("/readyz")["ready"], true);
    assert_eq!(admin.json("/version")["version"], "0.1.0");
    let cluster = admin.json("/v1/cluster");
    assert_eq!(cluster["cluster"], "c1");
    assert_eq!(cluster["members"]["alive"], 2);
    assert_eq!(cluster["members"]["dead"], 0);
    assert_eq!(cluster["slots_without_leader"], 100);
    let members: Vec<MemberStatus> =
        serde_json::from_value(admin.json("/v1/cluster/members")).unwrap();
    assert_eq!(members, status().members);
    assert_eq!(admin.json("/v1/cluster/ring")["ranges"][1]["owners"][0], "ben");
    assert_eq!(admin.json("/v1/cluster/ring")["digest"], "d1");
    assert_eq!(admin.json("/v1/cluster/slots")[0]["leader"], Value::Null);
    let node: Status = serde_json::from_value(admin.json("/v1/node")).unwrap();
    assert_eq!((node.name.as_str(), node.slots_led(), node.keys()), ("anna", 7, 70));
    assert_eq!(node.members, [member("anna", MemberState::Alive)]);
    assert_eq!(admin.json("/v1/node")["cluster_keys"], serde_json::json!(["0011aabb"]));
    admin.handle.stop();
}

#[test]
fn slots_that_the_dead_lead_are_counted() {
    let admin = Admin::start(Limits::default());
    assert_eq!(admin.json("/v1/cluster")["slots_led_by_the_dead"], 0);
    let mut changed = status();
    let led_by_ben = changed.slots.iter().filter(|range| range.leader.as_deref() == Some("ben"));
    let count: u32 = led_by_ben.map(|range| u32::from(range.last - range.first) + 1).sum();
    assert!(count > 0);
    changed.members.iter_mut().find(|m| m.name == "ben").unwrap().state = MemberState::Dead;
    admin.view.publish(changed);
    assert_eq!(admin.json("/v1/cluster")["slots_led_by_the_dead"], count);
}

/// Every route in the guide exists, and the guide lists every route.
#[test]
fn the_page_of_the_guide_names_every_path() {
    let admin = Admin::start(Limits::default());
    let page = include_str!("../../../docs/reference/admin.md");
    let requests = page.lines().filter_map(|line| line.strip_prefix("| `")?.split_once('`'));
    let mut asked = 0;
    for (request, _) in requests {
        let (method, path) = request.split_once(' ').unwrap();
        let answer = admin.request(method, &path.replace("NAME", "nobody"));
        let unknown = String::from_utf8_lossy(&answer.body).contains("no such path");
        assert!(!unknown && answer.status != 405, "{request}: {}", answer.status);
        asked += 1;
    }
    let source = include_str!("routes.rs");
    let is_route = |line: &&str| line.trim_start().starts_with("\"/") || line.contains("_PATH =>");
    let shown = source.lines().filter(is_route).flat_map(|line| line.split(" | "));
    assert_eq!(asked, shown.count() + 1, "and the one that removes a member");
}

#[test]
fn prometheus_can_scrape_and_finds_the_members_that_may_answer() {
    let admin = Admin::start(Limits::default());
    let metrics = admin.request("GET", "/metrics");
    let text = String::from_utf8(metrics.body).unwrap();
    assert_eq!(metrics.status, 200);
    assert!(text.contains("\npiccolo_uptime_seconds 5\n"), "{text}");
    assert_eq!(admin.request("POST", "/metrics").status, 405);
    let zoned = MemberStatus { zone: "east".into(), ..member("carl", MemberState::Suspect) };
    let gone = [member("dora", MemberState::Dead), member("eve", MemberState::Left)];
    let members = [status().members, vec![zoned], gone.into()].concat();
    admin.view.publish(Status { members, ..status() });
    let groups = admin.json("/v1/cluster/prometheus-sd");
    let targets: Vec<&Value> =
        groups.as_array().unwrap().iter().map(|group| &group["targets"][0]).collect();
    assert_eq!(targets, ["anna:7381", "ben:7381", "carl:7381"]);
    assert_eq!(groups[0]["labels"]["node"], "anna");
    assert_eq!(groups[0]["labels"].get("zone"), None);
    assert_eq!(groups[2]["labels"]["zone"], "east");
    assert_eq!(groups[2]["labels"]["__meta_piccolo_state"], "suspect");
    assert_eq!(groups[2]["labels"]["__meta_piccolo_peer"], "carl:7380");
}

#[test]
fn a_key_is_located() {
    let admin = Admin::start(Limits::default());
    // Slots of Redis Cluster: "foo" 12182, "somekey" 11058, hashtags alike.
    let foo = admin.json("/v1/cluster/ring/locate?key=foo");
    assert_eq!(foo["slot"], 12182);
    assert_eq!((&foo["desired"], &foo["leader"]), (&"ben".into(), &"ben".into()));
    assert_eq!(foo["client"], "ben:7379");
    let tagged = admin.json("/v1/cluster/ring/locate?x=1&key=a%7Bfoo%7D%FF");
    assert_eq!(tagged["slot"], 12182);
    assert_eq!(tagged["key"], "a{foo}\u{fffd}");
    // The empty key is in slot 0, which has no leader.
    let empty = admin.json("/v1/cluster/ring/locate?key=");
    assert_eq!((&empty["slot"], &empty["leader"]), (&0.into(), &Value::Null));
    for path in ["/v1/cluster/ring/locate", "/v1/cluster/ring/locate?key=%f"] {
        assert_eq!(admin.request("GET", path).status, 400, "{path}");
    }
}

#[test]
fn the_serving_probe_is_independent_of_readiness() {
    let admin = Admin::start(Limits::default());
    assert_eq!(["/readyz", "/servez"].map(|it| admin.request("GET", it).status), [200, 503]);
    admin.view.publish(Status { ready: false, ..status() });
    admin.view.set_unavailable_because(None);
    assert_eq!(["/readyz", "/servez"].map(|it| admin.request("GET", it).status), [503, 200]);
}

#[test]
fn a_node_that_is_not_ready_says_why() {
    let admin = Admin::start(Limits::default());
    let reason = "3 slots are on their way here";
    admin.view.publish(Status { ready: false, not_ready_because: Some(reason.into()), ..status() });
    let answer = admin.request("GET", "/readyz");
    let problem: Value = serde_json::from_slice(&answer.body).unwrap();
    assert_eq!((answer.status, &problem["detail"]), (503, &reason.into()));
    assert_eq!(problem["title"], "Service Unavailable");
    assert_eq!(admin.request("GET", "/livez").status, 200);
}

#[test]
fn leaving_is_handed_to_the_reactor_once() {
    let admin = Admin::start(Limits::default());
    assert_eq!(admin.request("POST", "/v1/node/leave").status, 202);
    assert_eq!(admin.woken.load(Ordering::SeqCst), 1);
    assert_eq!(admin.requests.pop(), Some(Request::Leave));
    assert_eq!(admin.requests.pop(), None);
    admin.view.publish(Status { leaving: true, ..status() });
    assert_eq!(admin.request("POST", "/v1/node/leave").status, 202);
    assert_eq!(admin.requests.pop(), None);
}

#[test]
fn leaving_is_refused_for_the_last_node_and_when_the_queue_is_full() {
    let admin = Admin::start(Limits::default());
    for _ in 0..requests::REQUESTS_MAX {
        assert_eq!(admin.request("POST", "/v1/node/leave").status, 202);
    }
    assert_eq!(admin.request("POST", "/v1/node/leave").status, 503);
    while admin.requests.pop().is_some() {}
    for other in [MemberState::Dead, MemberState::Suspect] {
        let members = vec![member("anna", MemberState::Alive), member("ben", other)];
        admin.view.publish(Status { members, ..status() });
        assert_eq!(admin.request("POST", "/v1/node/leave").status, 409);
        assert_eq!(admin.requests.pop(), None);
    }
    admin.view.publish(Status { cluster: None, ..status() });
    let without_cluster = admin.request("POST", "/v1/node/leave");
    let text = String::from_utf8_lossy(&without_cluster.body);
    assert!(without_cluster.status == 409 && text.contains("in no cluster yet"), "{text}");
}

#[test]
fn the_overview_adds_the_replies_of_other_routes_to_the_cluster() {
    let admin = Admin::start(Limits::default());
    admin.view.publish(Status { moves_paused: true, ..status() });
    let mut cluster = admin.json("/v1/cluster?overview=true");
    let overview = cluster.as_object_mut().unwrap().remove("overview").unwrap();
    assert_eq!(cluster, admin.json("/v1/cluster"));
    for route in ["health", "members", "slots", "events"] {
        assert_eq!(overview[route], admin.json(&format!("/v1/cluster/{route}")), "{route}");
    }
    assert_eq!(overview["slots_served"], 16_000);
}

#[test]
fn migrations_are_shown_and_pause_and_resume_reach_the_reactor() {
    let admin = Admin::start(Limits::default());
    let moves = admin.json("/v1/cluster/moves");
    assert_eq!((&moves["paused"], &moves["slots_left"]), (&false.into(), &30.into()));
    assert_eq!(
        (&moves["seconds_left"], &moves["nodes"]["ben"]["slots_done"]),
        (&7.into(), &5.into())
    );
    assert_eq!(admin.request("POST", "/v1/cluster/moves/pause").status, 202);
    assert_eq!(admin.requests.pop(), Some(Request::PauseMoves(true)));
    assert_eq!(admin.request("POST", "/v1/cluster/moves/resume").status, 202);
    assert_eq!(admin.requests.pop(), Some(Request::PauseMoves(false)));
    admin.view.publish(Status { cluster: None, ..status() });
    assert_eq!(admin.request("POST", "/v1/cluster/moves/pause").status, 409);
}

#[test]
fn recovery_removes_only_named_dead_members() {
    let admin = Admin::start(Limits::default());
    let dead = ["a/b", "ben"].map(|name| member(name, MemberState::Dead));
    let members = [vec![member("anna", MemberState::Alive)], dead.into()].concat();
    admin.view.publish(Status { members, ..status() });
    let preview = admin.json("/v1/cluster/recovery");
    assert_eq!(preview["dead"], serde_json::json!(["a/b", "ben"]));
    assert_eq!(
        (&preview["slots_served"], &preview["slots_without_copy"]),
        (&8000.into(), &8384.into())
    );
    for (query, status) in [("", 400), ("?dead=", 409), ("?dead=ben&dead=anna", 409)] {
        let answer = admin.request("POST", &format!("/v1/cluster/recover{query}"));
        assert_eq!(answer.status, status, "{query}");
        assert_eq!(admin.requests.pop(), None);
    }
    assert_eq!(admin.request("POST", "/v1/cluster/recover?dead=ben&dead=a%2Fb").status, 202);
    let removed = vec!["ben".into(), "a/b".into()];
    assert_eq!(admin.requests.pop(), Some(Request::Recover(removed)));
}

#[test]
fn only_the_dead_are_removed() {
    let admin = Admin::start(Limits::default());
    let members = vec![
        member("anna", MemberState::Alive),
        member("a/b", MemberState::Dead),
        member("gone", MemberState::Left),
        member("anew", MemberState::Stopped),
        member("slow", MemberState::Suspect),
    ];
    admin.view.publish(Status { members, ..status() });
    let refused = [("anna", 409), ("slow", 409), ("gone", 409), ("anew", 409)];
    for (name, answer) in refused.into_iter().chain([("nobody", 404), ("%f", 404)]) {
        let path = format!("/v1/cluster/members/{name}");
        assert_eq!(admin.request("DELETE", &path).status, answer, "{name}");
        assert_eq!(admin.request("GET", &path).status, 405, "{name}");
    }
    assert_eq!(admin.requests.pop(), None);
    for (name, why) in
        [("anna", "if it has failed, retry"), ("slow", "is not dead yet, but suspect")]
    {
        let refused = admin.request("DELETE", &format!("/v1/cluster/members/{name}")).body;
        let text = String::from_utf8_lossy(&refused);
        assert!(text.contains(why) && text.contains("up to about 25 s"), "{text}");
    }
    assert_eq!(admin.request("DELETE", "/v1/cluster/members/a%2Fb").status, 202);
    assert_eq!(admin.requests.pop(), Some(Request::Remove("a/b".into())));
    let members = vec![member("ben", MemberState::Dead)];
    admin.view.publish(Status { members, majority: false, ..status() });
    let refused = admin.request("DELETE", "/v1/cluster/members/ben");
    assert_eq!(refused.status, 409);
    assert!(String::from_utf8_lossy(&refused.body).contains("partitioned"), "says why");
    assert_eq!(admin.requests.pop(), None);
    assert_eq!(admin.request("DELETE", "/v1/cluster/members/ben?force=true").status, 202);
    assert_eq!(admin.requests.pop(), Some(Request::Remove("ben".into())));
}

#[test]
fn half_of_a_cache_removes_the_other_half_only_by_force() {
    let admin = Admin::start(Limits::default());
    let members = vec![member("ben", MemberState::Dead)];
    admin.view.publish(Status { members, majority: true, ..status() });
    for (awaited, answer) in [(vec![], 202), (vec!["ben".into()], 409)] {
        let cache = Some(CacheStatus { has_lease: true, awaited, ..CacheStatus::default() });
        admin.view.publish_diagnostics(Diagnostics { cache, ..Default::default() });
        assert_eq!(admin.request("DELETE", "/v1/cluster/members/ben").status, answer);
    }
    assert_eq!(admin.request("DELETE", "/v1/cluster/members/ben?force=true").status, 202);
}

#[test]
fn a_leave_cannot_be_canceled_after_a_stop() {
    let admin = Admin::start(Limits::default());
    admin.view.publish(Status { leaving: true, ..status() });
    assert_eq!(admin.request("POST", "/v1/node/leave/cancel").status, 202);
    assert_eq!(admin.requests.pop(), Some(Request::CancelLeave));
    admin.requests.on_stop();
    assert_eq!(admin.request("POST", "/v1/node/leave/cancel").status, 409);
    assert_eq!(admin.requests.pop(), None);
}

#[test]
fn a_stopped_member_is_removed_at_once_unless_slots_need_it() {
    let admin = Admin::start(Limits::default());
    for (leader, majority, answer) in
        [("ben", true, 409), ("anna", false, 409), ("anna", true, 202)]
    {
        let members = vec![member("anna", MemberState::Alive), member("ben", MemberState::Stopped)];
        let slots = vec![SlotRangeStatus { first: 0, last: 16383, leader: Some(leader.into()) }];
        admin.view.publish(Status { members, slots, majority, ..status() });
        assert_eq!(admin.request("DELETE", "/v1/cluster/members/ben").status, answer);
    }
    assert_eq!(admin.requests.pop(), Some(Request::Remove("ben".into())));
}

#[test]
fn a_page_of_another_site_cannot_make_a_node_leave_or_remove_one() {
    let admin = Admin::start(Limits::default());
    for request in [
        "POST /v1/node/leave",
        "POST /v1/cluster/moves/pause",
        "POST /v1/cluster/recover?dead=ben",
        "DELETE /v1/cluster/members/ben",
    ] {
        let mut stream = admin.connect();
        let head = "HTTP/1.1\r\nhost: localhost\r\norigin: http://evil.example\r\n\
                    content-length: 0\r\nconnection: close";
        stream.write_all(format!("{request} {head}\r\n\r\n").as_bytes()).unwrap();
        assert!(read_until_closed(&mut stream).starts_with("HTTP/1.1 403 "), "{request}");
        assert_eq!(admin.requests.pop(), None);
    }
}

#[test]
fn unknown_paths_and_methods_get_a_problem_reply() {
    let admin = Admin::start(Limits::default());
    for (method, path, status) in [
        ("POST", "/", 405),
        ("GET", "/v1/cluster/", 404),
        ("POST", "/nowhere", 404),
        ("POST", "/livez", 405),
        ("DELETE", "/v1/cluster/members", 405),
        ("GET", "/v1/node/leave", 405),
    ] {
        let answer = admin.request(method, path);
        assert_eq!(answer.status, status, "{method} {path}");
        let problem: Value = serde_json::from_slice(&answer.body).unwrap();
        assert_eq!(problem["status"], status, "{method} {path}");
    }
    let mut stream = admin.connect();
    stream
        .write_all(b"PUT /readyz HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")
        .unwrap();
    let text = read_until_closed(&mut stream).to_lowercase();
    assert!(text.contains("\r\nallow: get, head\r\n"), "{text}");
    assert!(text.contains("\r\ncontent-type: application/problem+json\r\n"), "{text}");
}

#[test]
fn a_body_is_not_read() {
    let admin = Admin::start(Limits::default());
    for head in ["content-length: 1025", "transfer-encoding: chunked"] {
        let mut stream = admin.connect();
        let request = format!("POST /v1/node/leave HTTP/1.1\r\nhost: localhost\r\n{head}\r\n\r\n");
        stream.write_all(request.as_bytes()).unwrap();
        // The server replies without waiting for the body, and closes, since it will not read it.
        assert!(read_until_closed(&mut stream).starts_with("HTTP/1.1 413 "), "{head}");
    }
    assert_eq!(admin.requests.pop(), None);
}
