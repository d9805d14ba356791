//! The web page at `/`: one self-contained document that gets all its data from the admin API.

use hyper::header::{CONTENT_SECURITY_POLICY, HeaderValue};

use super::reply::{Reply, text};

/// The web page's script, joined from four files. Each part uses only those before it.
const PAGE_JAVASCRIPT: &str = concat!(
    include_str!("page/elements.js"),
    include_str!("page/pictures.js"),
    include_str!("page/panels.js"),
    include_str!("page/main.js"),
);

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
