//! Validates the head of every request: rejects headers that change the request's meaning and would
//! otherwise be ignored.

use hyper::header::{CONTENT_ENCODING, CONTENT_RANGE, TRANSFER_ENCODING};
use hyper::{Method, Request};

use super::host;
use super::problem::{Kind, Problem};

/// Maximum length of a request head: the longest path, plus 8 KiB for everything else.
pub(crate) const HEAD_BYTES_MAX: usize = 72 << 10;

/// Maximum header lines per request (source: hyper's default, which costs no allocation).
pub(crate) const HEADERS_MAX: usize = 100;

/// Maximum length of a path with its query (source: hyper).
pub(crate) const PATH_BYTES_MAX: usize = 65_534;

/// Refuses a head that would be misread.
///
/// # Errors
///
/// A header is unsupported, or the headers contradict each other.
pub(crate) fn check<B>(request: &Request<B>) -> Result<(), Problem> {
    let headers = request.headers();
    if !host::has_one_valid_host_header(request, |host| host::is_well_formed(host.as_bytes())) {
        return Err(Problem::new(Kind::BadRequest, "send one Host header, with HOST or HOST:PORT"));
    }
    // Only the last coding is decoded: the others would be stored with the value (RFC 9112, 6.1).
    let mut codings = headers.get_all(TRANSFER_ENCODING).iter();
    if codings.any(|coding| !coding.as_bytes().trim_ascii().eq_ignore_ascii_case(b"chunked")) {
        let detail = "Transfer-Encoding: only chunked is supported";
        return Err(Problem::new(Kind::NotImplemented, detail));
    }
    // RFC 9110, 14.5.
    if matches!(*request.method(), Method::PUT | Method::POST | Method::PATCH)
        && headers.contains_key(CONTENT_RANGE)
    {
        let detail = "Content-Range is not supported: send the whole body without it";
        return Err(Problem::new(Kind::BadRequest, detail));
    }
    // PUT stores the content coding with the value, but the body of a POST must be parsed.
    if request.method() == Method::POST { check_uncompressed(request) } else { Ok(()) }
}

/// Refuses a content coding, for a body that must be parsed.
pub(super) fn check_uncompressed<B>(request: &Request<B>) -> Result<(), Problem> {
    if request.headers().get_all(CONTENT_ENCODING).iter().any(|coding| coding != "identity") {
        return Err(Problem::new(
            Kind::EncodedBody,
            "Content-Encoding: send the body uncompressed",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use hyper::Version;

    use super::*;

    fn status(method: &str, version: Version, headers: &[(&str, &str)]) -> u16 {
        let mut request = Request::builder().method(method).uri("/v1/kv/k").version(version);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        check(&request.body(()).unwrap())
            .map_or_else(|found| found.kind.parts().1.as_u16(), |()| 200)
    }

    #[test]
    fn exactly_one_valid_host_header_is_required() {
        let get = |headers: &[(&str, &str)]| status("GET", Version::HTTP_11, headers);
        assert_eq!(get(&[]), 400);
        assert_eq!(get(&[("host", "localhost"), ("host", "localhost")]), 400);
        assert_eq!(get(&[("host", "a b")]), 400);
        for host in ["localhost", "127.0.0.1:8080", "[::1]:8080", "a_b.example", ""] {
            assert_eq!(get(&[("host", host)]), 200, "{host}");
        }
        assert_eq!(
            status("GET", Version::HTTP_10, &[]),
            200,
            "health checks of old load balancers"
        );
    }

    #[test]
    fn headers_that_would_corrupt_the_stored_value_are_refused() {
        let put = |name, value| status("PUT", Version::HTTP_11, &[("host", "x"), (name, value)]);
        assert_eq!(put("content-range", "bytes 3-5/6"), 400);
        assert_eq!(put("transfer-encoding", "gzip, chunked"), 501);
        assert_eq!(put("transfer-encoding", "Chunked "), 200);
        assert_eq!(put("content-encoding", "gzip"), 200, "kept with the value");
    }
}
