//! The web page at `/`: one self-contained document that gets all its data from the admin API.

use hyper::header::{CONTENT_SECURITY_POLICY, HeaderValue};
use piccolo_admin_api::changes::DetailedMember;
use piccolo_admin_api::health::ClusterReply;
use piccolo_admin_api::status::SlotRangeStatus;
use piccolo_admin_api::summary::Summary;
use piccolo_admin_api::verdict::Verdict;
use piccolo_schema::ids::Slot;
use serde::Serialize;

use super::events::Event;
use super::reply::{Reply, text};

/// Query of `GET /v1/cluster` that adds the field `overview`.
pub(super) const OVERVIEW_QUERY: &str = "overview=true";

/// The web page's script, joined from six files. Each part uses only those before it.
const PAGE_JAVASCRIPT: &str = concat!(
    include_str!("page/elements.js"),
    include_str!("page/survey.js"),
    include_str!("page/pictures.js"),
    include_str!("page/panels.js"),
    include_str!("page/details.js"),
    include_str!("page/main.js"),
);

/// The reply of `GET /v1/cluster` with [`OVERVIEW_QUERY`].
#[derive(Serialize)]
pub(super) struct ClusterWithOverview<'a> {
    #[serde(flatten)]
    cluster: ClusterReply,
    overview: Overview<'a>,
}

/// What other routes also reply. Separate requests could get different statuses, and the page would
/// then contradict itself.
#[derive(Serialize)]
struct Overview<'a> {
    health: Verdict,
    summary: Summary,
    members: Vec<DetailedMember>,
    slots: &'a [SlotRangeStatus],
    slots_served: u32,
    events: Vec<Event>,
}

impl<'a> ClusterWithOverview<'a> {
    /// Grades `cluster` as `piccolo status` does.
    pub(super) fn new(
        cluster: ClusterReply,
        members: Vec<DetailedMember>,
        slots: &'a [SlotRangeStatus],
        events: Vec<Event>,
    ) -> Self {
        let health = cluster.verdict(&members);
        let summary = Summary::of(&health, &cluster, &members);
        let slots_served = u32::from(Slot::COUNT) - cluster.slots_unreadable();
        Self {
            cluster,
            overview: Overview { health, summary, members, slots, slots_served, events },
        }
    }
}

/// The page with its CSS and JavaScript inlined, and a header that forbids framing it.
pub(super) fn reply() -> Reply {
    let document = include_str!("page/index.html")
        .replace("/* style */", include_str!("page/style.css"))
        .replace("/* script */", PAGE_JAVASCRIPT);
    let mut reply = text("text/html; charset=utf-8", document);
    // Prevents clickjacking. The rest of the policy is in the document, where `frame-ancestors`
    // would have no effect.
    let policy = HeaderValue::from_static("frame-ancestors 'none'");
    reply.headers_mut().insert(CONTENT_SECURITY_POLICY, policy);
    reply
}
