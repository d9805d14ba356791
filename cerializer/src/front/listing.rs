//! The listing routes: `GET /v1/keys` and `GET /v1/cluster/members`.

use std::time::Duration;

use hyper::{StatusCode, Uri};
use piccolo_schema::kv::{Op, Scan};
use serde::Serialize;

use super::admission::with_permit;
use super::errors::{problem_from_answer, problem_from_failure};
use super::service::Service;
use crate::clock::stopwatch;
use crate::http::envelope::{Text, json};
use crate::http::problem::{Kind, Problem};
use crate::http::query::{self, BadQuery};
use crate::http::reply::{Reply, whole};
use crate::http::route;
use crate::key::Key;
use crate::upstream::answer::Answer;

/// The number of keys per page if the request gives no limit.
const PAGE_KEYS_DEFAULT: u64 = 100;
const PAGE_KEYS_MAX: u64 = 1000;

/// A page is cut short once its keys total this many bytes.
const PAGE_BYTES_TARGET: usize = 256 << 10;

/// The key length assumed before any key has arrived, which keeps the first answer within 1 MiB.
const INITIAL_KEY_BYTES_ESTIMATE: usize = 16 << 10;
/// The minimum key length assumed once keys have arrived.
const KEY_BYTES_ESTIMATE_MIN: usize = 64;

/// The time limit for filling one page.
const PAGE_FILL_TIME_MAX: Duration = Duration::from_millis(250);

/// The response to `GET /v1/keys`: one page of keys.
#[derive(Serialize)]
struct KeyPageJson<'a> {
    keys: Vec<Text<'a>>,
    /// Where the next page starts; `None` after the last page.
    cursor: Option<String>,
}

/// The response to `GET /v1/cluster/members`.
#[derive(Serialize)]
struct MemberListJson {
    members: Vec<MemberJson>,
}

/// One node in the response to `GET /v1/cluster/members`.
#[derive(Serialize)]
struct MemberJson {
    name: String,
    /// The address of the member's client port.
    client: String,
    /// The member's lifecycle state, such as `alive` or `dead`.
    state: String,
    zone: String,
    /// The member's share of the ring, relative to the others.
    weight: u16,
    shards: u16,
    /// The number of slots that the member leads.
    slots: usize,
}

impl Service {
    /// `GET /v1/keys`: one page of keys and the next cursor. Scans until the page has `limit` keys
    /// or 256 KiB, the scan ends, or 250 ms have passed. A page above 64 KiB waits for a body
    /// permit.
    pub(super) async fn keys(&self, uri: &Uri) -> Result<Reply, Problem> {
        let database = route::database(uri.path())?;
        let (prefix, limit, mut cursor) = parse_page_query(uri.query())?;
        let started_at = stopwatch();
        let (mut found, mut bytes, mut longest) = (Vec::new(), 0, INITIAL_KEY_BYTES_ESTIMATE);
        // One scan covers only some of the slots, and those may have no matching key.
        loop {
            let left = limit.saturating_sub(found.len() as u64).max(1);
            let count = (((PAGE_BYTES_TARGET - bytes) / longest) as u64).clamp(1, left) as u32;
            let scan = Scan { cursor, count, prefix: &prefix, pattern: b"" };
            match self.cluster.call(Key::none_of(database), Op::Scan(scan)).await {
                Ok(Answer::Page { cursor: next, keys }) => {
                    cursor = next;
                    bytes += keys.iter().map(Vec::len).sum::<usize>();
                    let lengths = keys.iter().chain(&found).map(Vec::len);
                    longest = lengths.max().unwrap_or(0).max(KEY_BYTES_ESTIMATE_MIN);
                    found.extend(keys);
                }
                Ok(other) => return Err(problem_from_answer(other)),
                Err(failure) => return Err(problem_from_failure(&failure, false)),
            }
            let enough = found.len() as u64 >= limit || bytes >= PAGE_BYTES_TARGET;
            if cursor == 0 || enough || stopwatch().saturating_sub(started_at) > PAGE_FILL_TIME_MAX
            {
                break;
            }
        }
        let page = KeyPageJson {
            keys: found.iter().map(|key| Text::of(key)).collect(),
            cursor: (cursor != 0).then(|| cursor.to_string()),
        };
        let permit = self.admission.permit_for_body(bytes).await?;
        Ok(whole(StatusCode::OK, "application/json", with_permit(json(&page), permit)))
    }

    /// `GET /v1/cluster/members`. Fails unless the cluster is ready.
    pub(super) async fn members(&self, query: Option<&str>) -> Result<Reply, Problem> {
        let [] = query::parse(query, [])?;
        let cluster = &self.shared.own_cluster;
        cluster.refresh_topology_on_request().await;
        if !cluster.is_ready() {
            return Err(Problem::new(Kind::NoNode, "no node answers: check --nodes and the log"));
        }
        let member = |(node, slots): (piccolo_schema::kv::Node, usize)| MemberJson {
            name: node.name,
            client: node.client,
            state: node.state,
            zone: node.zone,
            weight: node.weight,
            shards: node.shards,
            slots,
        };
        let members =
            MemberListJson { members: cluster.members().into_iter().map(member).collect() };
        Ok(whole(StatusCode::OK, "application/json", json(&members)))
    }
}

/// The prefix, the limit (1 to 1000, default 100) and the cursor (default 0), in that order.
fn parse_page_query(query: Option<&str>) -> Result<(Vec<u8>, u64, u64), BadQuery> {
    let [prefix, limit, cursor] = query::parse(query, ["prefix", "limit", "cursor"])?;
    let hint = "write a number from 1 to 1000";
    let count = query::number("limit", limit.as_deref(), PAGE_KEYS_DEFAULT, hint)?;
    if !(1..=PAGE_KEYS_MAX).contains(&count) {
        return Err(BadQuery::Value { name: "limit", given: count.to_string(), wanted: hint });
    }
    let hint = "use the cursor of the previous page, or omit it";
    let cursor = query::number("cursor", cursor.as_deref(), 0, hint)?;
    Ok((prefix.unwrap_or_default().into_owned(), count, cursor))
}
