//! Compresses a response if the request's `Accept-Encoding` allows gzip (RFC 9110, 12.5.3).

use std::io::Write as _;

use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, VARY};
use http::{HeaderMap, HeaderValue, Response};

/// The response that `build` makes of `body`, compressed if the `request` headers accept that.
pub fn respond<B>(
    request: &HeaderMap,
    body: Vec<u8>,
    build: impl FnOnce(Vec<u8>) -> Response<B>,
) -> Response<B> {
    let compressed = is_accepted(request).then(|| compress(&body).ok()).flatten();
    let encoding = compressed.is_some().then_some(HeaderValue::from_static("gzip"));
    let mut response = build(compressed.unwrap_or(body));
    response.headers_mut().extend(encoding.map(|encoding| (CONTENT_ENCODING, encoding)));
    response.headers_mut().append(VARY, HeaderValue::from_static("accept-encoding"));
    response
}

/// `*` does not count: a client that does not name gzip gets what it always got.
fn is_accepted(request: &HeaderMap) -> bool {
    let lines = request.get_all(ACCEPT_ENCODING).iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).any(|item| {
        let (coding, weight) = item.split_once(';').unwrap_or((item, "q=1"));
        let weight = weight.split_once('=').and_then(|(_, number)| number.trim().parse().ok());
        coding.trim().eq_ignore_ascii_case("gzip") && weight > Some(0.0_f32)
    })
}

fn compress(body: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(body)?;
    encoder.finish()
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    fn response_to(accept_encoding: &'static str) -> Response<Vec<u8>> {
        let header = (ACCEPT_ENCODING, HeaderValue::from_static(accept_encoding));
        respond(&HeaderMap::from_iter([header]), b"up 1\n".repeat(100), Response::new)
    }

    #[test]
    fn only_a_client_that_accepts_gzip_gets_it() {
        for accepting in ["gzip", "br, GZIP", "gzip;q=0.5, identity", "deflate , gzip ; q=1.0"] {
            let (response, mut text) = (response_to(accepting), Vec::new());
            assert_eq!(response.headers()[CONTENT_ENCODING], "gzip", "{accepting}");
            flate2::read::GzDecoder::new(&response.body()[..]).read_to_end(&mut text).unwrap();
            assert_eq!(text, b"up 1\n".repeat(100));
        }
        for refusing in ["", "identity", "*", "br", "gzip;q=0", "gzip; q=0.000", "x-gzipped"] {
            let response = response_to(refusing);
            assert_eq!(response.headers().get(CONTENT_ENCODING), None, "{refusing}");
            assert_eq!(response.headers()[VARY], "accept-encoding");
            assert_eq!(*response.body(), b"up 1\n".repeat(100));
        }
    }
}
