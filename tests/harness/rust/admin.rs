//! An HTTP client for a node's admin port: membership, slot leaders and metrics.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::Value;

/// Number of slots in the key space.
pub(crate) const SLOTS: usize = 16384;

/// Timeout of a request to the admin port.
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(1);

/// A client for the admin port at this address.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Admin(pub(crate) SocketAddr);

impl Admin {
    /// Returns the status and body of `GET path`, or the error if no response arrives.
    pub(crate) fn get(self, path: &str) -> Result<(u16, String), String> {
        self.request("GET", path, "")
    }

    pub(crate) fn post(self, path: &str) -> Result<(u16, String), String> {
        self.request("POST", path, "")
    }

    /// Succeeds if `/readyz` returns 200.
    pub(crate) fn ready(self) -> Result<(), String> {
        match self.get("/readyz")? {
            (200, _) => Ok(()),
            (status, body) => Err(format!("/readyz says {status}: {}", body.trim())),
        }
    }

    /// State of every member that this node knows, by name.
    pub(crate) fn members(self) -> Result<BTreeMap<String, String>, String> {
        let members = self.list("/v1/cluster/members", "members")?;
        let state = |member: &Value| {
            let name = member["name"].as_str()?.to_owned();
            Some((name, member["state"].as_str()?.to_lowercase()))
        };
        let states: Option<Vec<_>> = members.iter().map(state).collect();
        let states = states.ok_or_else(|| format!("a member lacks name or state: {members:?}"))?;
        let count = states.len();
        let states: BTreeMap<_, _> = states.into_iter().collect();
        if states.len() < count {
            return Err(format!("a name stands twice: {members:?}"));
        }
        Ok(states)
    }

    /// The name of each slot's current leader, as this node sees it.
    pub(crate) fn leaders(self) -> Result<Vec<String>, String> {
        leaders(&self.list("/v1/cluster/slots", "slots")?)
    }

    /// The name of each slot's leader in the target placement, according to this node's ring.
    pub(crate) fn target_leaders(self) -> Result<Vec<String>, String> {
        let mut ranges = self.list("/v1/cluster/ring", "ranges")?;
        for range in &mut ranges {
            range["leader"] = range["owners"][0].clone();
        }
        leaders(&ranges)
    }

    /// Whether leaders have gathered, so that a node may lead nothing.
    pub(crate) fn has_home(self) -> Result<bool, String> {
        Ok(self.json("/v1/cluster")?["home"].is_object())
    }

    /// Succeeds if no slot still needs migration or another replica, as far as this node knows.
    pub(crate) fn rebalanced(self) -> Result<(), String> {
        let cluster = self.json("/v1/cluster")?;
        let members = |state: &str| cluster["members"][state].as_u64().unwrap_or(0);
        // A stopped or dead member keeps its replicas during its grace period.
        let can_copy = members("stopped") + members("dead") == 0
            && Some(members("alive")) >= cluster["copies"].as_u64();
        let (left, short) = (&cluster["moves"]["slots_left"], &cluster["slots_short_of_copies"]);
        if *left == 0 && (*short == 0 || !can_copy) {
            return Ok(());
        }
        Err(format!("{left} slots are to move, {short} are short of copies"))
    }

    /// Sums the series of `/metrics` that start with `series`: a name, optionally with labels.
    pub(crate) fn metric(self, series: &str) -> Result<u64, String> {
        let (_, text) = self.get("/metrics")?;
        let suffixes = text.lines().filter_map(|line| line.strip_prefix(series));
        let suffixes = suffixes.filter(|rest| rest.starts_with([' ', '{', ',', '}']));
        let values = suffixes.filter_map(|rest| rest.rsplit(' ').next()?.parse::<u64>().ok());
        values.reduce(|sum, value| sum + value).ok_or_else(|| format!("no metric {series}"))
    }

    fn list(self, path: &str, field: &str) -> Result<Vec<Value>, String> {
        let value = self.json(path)?;
        let list = if value.is_array() { &value } else { &value[field] };
        list.as_array().cloned().ok_or_else(|| format!("{path} has no list {field}: {value}"))
    }

    pub(crate) fn json(self, path: &str) -> Result<Value, String> {
        let (status, body) = self.get(path)?;
        serde_json::from_str(&body)
            .map_err(|error| format!("{path} answers {status}, not JSON: {error}: {body}"))
    }

    /// Sends a request and returns the status and body of the response.
    pub(crate) fn request(
        self,
        method: &str,
        path: &str,
        body: &str,
    ) -> Result<(u16, String), String> {
        let text =
            self.exchange(method, path, body).map_err(|error| format!("{}: {error}", self.0))?;
        let (head, body) = text.split_once("\r\n\r\n").ok_or("no HTTP answer")?;
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
        Ok((status.ok_or_else(|| format!("no status in {head:?}"))?, body.to_owned()))
    }

    fn exchange(self, method: &str, path: &str, body: &str) -> std::io::Result<String> {
        let stream = TcpStream::connect_timeout(&self.0, RESPONSE_TIMEOUT)?;
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        let mut stream = super::tls::wrap(stream, self.0)?;
        // HTTP/1.0: the body ends with the connection and is never cut into chunks.
        let (host, length) = (self.0, body.len());
        let head = format!("{method} {path} HTTP/1.0\r\nHost: {host}\r\nContent-Length: {length}");
        stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes())?;
        let mut text = String::new();
        stream.read_to_string(&mut text)?;
        Ok(text)
    }
}

/// Expands slot ranges into one leader per slot. Every slot must occur exactly once.
fn leaders(ranges: &[Value]) -> Result<Vec<String>, String> {
    let mut leaders = vec![None; SLOTS];
    for range in ranges {
        let bound = |field: &str| range[field].as_u64().map(|slot| slot as usize);
        let (Some(first), Some(last)) = (bound("first"), bound("last")) else {
            return Err(format!("a range lacks first or last: {range}"));
        };
        let leader = range["leader"].as_str();
        let leader = leader.ok_or_else(|| format!("slots {first}-{last} have no leader"))?;
        let slots = leaders.get_mut(first..=last).ok_or_else(|| format!("no range: {range}"))?;
        for (slot, entry) in (first..).zip(slots) {
            if entry.replace(leader.to_owned()).is_some() {
                return Err(format!("slot {slot} stands twice"));
            }
        }
    }
    let missing = leaders.iter().position(Option::is_none);
    missing.map_or_else(
        || Ok(leaders.into_iter().flatten().collect()),
        |slot| Err(format!("slot {slot} is missing")),
    )
}

#[test]
fn leaders_are_read_from_ranges() {
    let ranges: Vec<Value> = serde_json::from_str(
        r#"[{"first":0,"last":9,"leader":"a"},{"first":10,"last":16383,"leader":"b"}]"#,
    )
    .unwrap();
    let found = leaders(&ranges).unwrap();
    assert_eq!((found.len(), found[9].as_str(), found[10].as_str()), (SLOTS, "a", "b"));
    assert_eq!(leaders(&ranges[..1]), Err("slot 10 is missing".to_owned()));
    assert_eq!(leaders(&[ranges[0].clone(), ranges[0].clone()]), Err("slot 0 stands twice".into()));
}
