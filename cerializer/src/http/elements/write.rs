//! Writes the body of a read of a collection.

use piccolo_schema::collection::Kind;

use super::Encoding;
use crate::http::envelope::{self, Text};
use crate::http::problem::{self, Problem};
use crate::http::{base64, json};

/// An upper bound on the punctuation around one string.
const STRING_OVERHEAD_BYTES: usize = 16;

/// Appends a hash as an object, and any other collection as an array. A sorted set has pairs, since
/// an object would lose its order. Before each element, `reserve` gets the length that `to` may
/// reach.
pub(crate) fn append(
    kind: Kind,
    encoding: Encoding,
    strings: &[&[u8]],
    to: &mut Vec<u8>,
    mut reserve: impl FnMut(usize) -> Result<(), Problem>,
) -> Result<(), Problem> {
    let [open, close] = *if kind == Kind::Hash { b"{}" } else { b"[]" };
    to.push(open);
    for element in strings.chunks_exact(kind.width()) {
        let bytes: usize = element.iter().map(|string| bytes_max(encoding, string)).sum();
        reserve(to.len() + bytes)?;
        match (kind, element) {
            (Kind::Hash, [name, value]) => {
                if encoding != Encoding::Base64 && str::from_utf8(name).is_err() {
                    return Err(not_acceptable("a field name is not UTF-8: use ?encoding=base64"));
                }
                append_string(encoding.of_field_names(), name, to)?;
                to.push(b':');
                append_string(encoding, value, to)?;
            }
            (_, [member, score]) => {
                to.push(b'[');
                append_string(encoding, member, to)?;
                to.push(b',');
                // JSON has no number for infinity.
                let form = if score.ends_with(b"inf") { Encoding::Utf8 } else { Encoding::Json };
                append_string(form, score, to)?;
                to.push(b']');
            }
            _ => append_string(encoding, element[0], to)?,
        }
        to.push(b',');
    }
    to.pop_if(|last| *last == b',');
    to.push(close);
    Ok(())
}

fn bytes_max(encoding: Encoding, string: &[u8]) -> usize {
    let bytes = match encoding {
        Encoding::Base64 => string.len().div_ceil(3) * 4,
        Encoding::Utf8 | Encoding::Json => envelope::json_encoded_length(string),
    };
    bytes + STRING_OVERHEAD_BYTES
}

fn append_string(encoding: Encoding, string: &[u8], to: &mut Vec<u8>) -> Result<(), Problem> {
    match encoding {
        Encoding::Utf8 => envelope::append(&Text::of(string), to),
        Encoding::Base64 => envelope::append(&base64::encode(string), to),
        Encoding::Json if json::is_value(string) => to.extend_from_slice(string),
        Encoding::Json => {
            return Err(not_acceptable("an element is not JSON: omit ?encoding=json"));
        }
    }
    Ok(())
}

fn not_acceptable(detail: &str) -> Problem {
    Problem::new(problem::Kind::NotAcceptable, detail)
}
