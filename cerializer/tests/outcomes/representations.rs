//! Tests of the two representations, the raw value and its JSON, each with its own headers.

use std::collections::BTreeSet;

use crate::fake;
use crate::running::{Running, text};

const JSON: &str = "Accept: application/json\r\n";

/// What HTTP libraries for browsers send: axios and Angular.
const BROWSERS: &str = "Accept: application/json, text/plain, */*\r\n";

/// The sorted header lines of a response, without `Date`.
fn stable_headers(head: &str) -> BTreeSet<&str> {
    head.lines().filter(|line| !line.starts_with("date: ")).collect()
}

fn tag(head: &str) -> &str {
    head.lines().find_map(|line| line.strip_prefix("etag: ")).expect("a tag")
}

#[test]
fn get_head_and_not_modified_have_the_same_headers() {
    let running = Running::start(fake::start(), &[]);
    for bytes in [5, 100_000] {
        running.request("PUT", "/v1/kv/k", "Content-Type: text/plain\r\n", &vec![b'"'; bytes]);
        for accept in ["", JSON] {
            let (status, get, body) = running.request("GET", "/v1/kv/k", accept, b"");
            assert_eq!(status, 200, "{}", text(&body));
            assert!(get.contains(&format!("\r\ncontent-length: {}\r\n", body.len())), "{get}");
            let (status, head, body) = running.request("HEAD", "/v1/kv/k", accept, b"");
            assert_eq!((status, body.len()), (200, 0));
            assert_eq!(stable_headers(&head), stable_headers(&get));

            let known = format!("If-None-Match: {}\r\n{accept}", tag(&get));
            for method in ["GET", "HEAD"] {
                let (status, head, _) = running.request(method, "/v1/kv/k", &known, b"");
                assert_eq!(status, 304);
                let kept = ["etag: ", "vary: ", "cache-control: "];
                for line in
                    get.lines().filter(|line| kept.iter().any(|name| line.starts_with(name)))
                {
                    assert!(head.contains(line), "{line} is not in {head}");
                }
            }
        }
    }
}

#[test]
fn tags_differ_for_caching_but_either_allows_a_write() {
    let running = Running::start(fake::start(), &[]);
    running.request("PUT", "/v1/kv/k", "", b"one");
    let [as_is, json] = ["", JSON].map(|accept| {
        let (_, head, _) = running.request("GET", "/v1/kv/k", accept, b"");
        tag(&head).to_owned()
    });
    assert_eq!(as_is.len(), 18, "as clients hold it: {as_is}");
    let send = |known: &str, accept: &str| {
        let headers = format!("If-None-Match: , {known}\r\n{accept}");
        running.request("GET", "/v1/kv/k", &headers, b"").0
    };
    assert_eq!([send(&as_is, ""), send(&json, JSON)], [304, 304]);
    assert_eq!([send(&as_is, JSON), send(&json, "")], [200, 200]);
    let put = |tag: &str| running.request("PUT", "/v1/kv/k", &format!("If-Match: {tag}\r\n"), b"x");
    let (status, head, _) = put(&json);
    assert_eq!(status, 204);
    assert_eq!([put(&as_is).0, put(tag(&head)).0], [412, 204]);
}

#[test]
fn a_client_that_accepts_anything_gets_the_raw_value() {
    let running = Running::start(fake::start(), &[]);
    for bytes in [16, 1_500_000] {
        let document = vec![b'7'; bytes];
        running.request("PUT", "/v1/kv/k", "Content-Type: application/json\r\n", &document);
        let (status, head, body) = running.request("GET", "/v1/kv/k", BROWSERS, b"");
        assert_eq!((status, body == document), (200, true), "{head}");
        for method in ["GET", "HEAD"] {
            let enveloped = running.request(method, "/v1/kv/k", JSON, b"").0;
            assert_eq!(enveloped, if bytes == 16 { 200 } else { 406 }, "{method}");
        }
    }
}

#[test]
fn a_stored_html_page_is_sandboxed() {
    let running = Running::start(fake::start(), &[]);
    running.request("PUT", "/v1/kv/page", "Content-Type: text/html\r\n", b"<script>1</script>");
    let (_, head, _) = running.request("GET", "/v1/kv/page", "", b"");
    assert!(head.contains("\r\ncontent-type: text/html\r\n"), "{head}");
    assert!(head.contains("\r\ncontent-security-policy: sandbox\r\n"), "{head}");
}

#[test]
fn preconditions_apply_only_if_the_request_would_otherwise_succeed() {
    let running = Running::start(fake::start(), &[]);
    for condition in ["*", "\"0000000000000001\"", "\"0000000000000001\", \"0000000000000002\""] {
        let header = format!("If-Match: {condition}\r\n");
        let send = |method, path| running.request(method, path, &header, b"").0;
        for method in ["GET", "HEAD", "DELETE"] {
            assert_eq!(send(method, "/v1/kv/none"), 404, "{method} {condition}");
        }
        assert_eq!(send("PUT", "/v1/kv/none"), 412, "{condition}");
        assert_eq!(send("DELETE", "/v1/kv/none?missing=ok"), 412, "{condition}");
    }
}
