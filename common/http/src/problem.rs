//! Problem responses (RFC 9457) that a server writes to the socket itself: to a connection over the
//! limit, and in place of hyper's empty response to a request that it cannot parse.

use http::StatusCode;

/// The media type of a problem.
pub const MEDIA_TYPE: &str = "application/problem+json";

/// A complete HTTP/1.1 response, after which the connection closes. `headers` are additional lines,
/// each with its CRLF.
pub fn connection_close_response(status: StatusCode, headers: &str, body: &[u8]) -> Vec<u8> {
    let head = format!(
        "HTTP/1.1 {status}\r\ncontent-type: {MEDIA_TYPE}\r\n{headers}connection: close\r\n\
         content-length: {}\r\n\r\n",
        body.len()
    );
    [head.as_bytes(), body].concat()
}

/// The status of hyper's own `response` to a request that it cannot parse; 400 if there is none.
pub fn status_of(response: &[u8]) -> StatusCode {
    let digits = response.get("HTTP/1.1 ".len().."HTTP/1.1 400".len()).unwrap_or_default();
    StatusCode::from_bytes(digits).unwrap_or(StatusCode::BAD_REQUEST)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closing_response_has_its_status_and_length() {
        let response = connection_close_response(StatusCode::URI_TOO_LONG, "a: b\r\n", b"{}");
        let wanted = "HTTP/1.1 414 URI Too Long\r\ncontent-type: application/problem+json\r\n\
                      a: b\r\nconnection: close\r\ncontent-length: 2\r\n\r\n{}";
        assert_eq!(response, wanted.as_bytes());
        assert_eq!(status_of(&response), StatusCode::URI_TOO_LONG);
        assert_eq!(status_of(b"HTTP"), StatusCode::BAD_REQUEST);
    }
}
