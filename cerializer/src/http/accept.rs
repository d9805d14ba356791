//! Whether `Accept` asks for JSON (RFC 9110, 12.5.1).

use hyper::header::{ACCEPT, HeaderMap};

const JSON_MEDIA_TYPE: &str = "application/json";

/// Whether the client wants the value in its JSON envelope: `application/json` is listed, no listed
/// type has a higher quality, and `*/*` is absent. A client that accepts anything gets the raw
/// value: HTTP libraries for browsers send `application/json, text/plain, */*` with every request,
/// and expect the stored document.
pub(crate) fn wants_json(headers: &HeaderMap) -> bool {
    let (mut json, mut other, mut wildcard) = (0, 0, 0);
    for line in headers.get_all(ACCEPT) {
        // A header with non-ASCII bytes names no type that we could serve.
        for range in line.to_str().unwrap_or_default().split(',') {
            let mut parts = range.split(';').map(str::trim);
            let media_type = parts.next().unwrap_or_default();
            let quality = parts.find_map(parse_q_value_thousandths).unwrap_or(1000);
            if media_type.eq_ignore_ascii_case(JSON_MEDIA_TYPE) {
                json = json.max(quality);
            } else if media_type == "*/*" {
                wildcard = wildcard.max(quality);
            } else if !media_type.is_empty() {
                other = other.max(quality);
            }
        }
    }
    json > 0 && json >= other && wildcard == 0
}

/// The quality of a parameter such as `q=0.5`, in thousandths; 0 if it is not a number.
fn parse_q_value_thousandths(parameter: &str) -> Option<u32> {
    let (name, value) = parameter.split_once('=')?;
    if !name.trim().eq_ignore_ascii_case("q") {
        return None;
    }
    let number: f32 = value.trim().parse().unwrap_or(0.0);
    Some((number.clamp(0.0, 1.0) * 1000.0) as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wants(lines: &[&str]) -> bool {
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append(ACCEPT, line.parse().unwrap());
        }
        wants_json(&headers)
    }

    #[test]
    fn a_client_that_names_json_gets_json() {
        for line in [
            "application/json",
            "Application/JSON; charset=utf-8",
            "application/json, text/plain",
            "application/json, */*;q=0",
            "text/html;q=0.5, application/json;q=0.9",
        ] {
            assert!(wants(&[line]), "{line}");
        }
        assert!(wants(&["text/html;q=0.1", "application/json"]));
    }

    #[test]
    fn any_other_client_gets_the_raw_value() {
        for line in [
            "*/*",
            "",
            "application/*",
            "text/html",
            "application/json;q=0",
            "application/json;q=x",
            "text/html, application/json;q=0.9",
            "application/jsonx",
            // axios and Angular, jQuery, and clients that prefer the raw value.
            "application/json, text/plain, */*",
            "application/json, text/javascript, */*; q=0.01",
            "application/json;q=0.5, */*;q=0.8",
            "application/json;q=0.5, text/*",
        ] {
            assert!(!wants(&[line]), "{line}");
        }
        assert!(!wants(&[]));
    }
}
