//! The elements of one collection as a JSON object or array.

mod parse;
mod write;

pub(crate) use parse::parse;
pub(crate) use write::append;

use super::problem::Problem;

/// Maximum elements per request or response. A node serves no other client of the shard meanwhile.
pub(crate) const ELEMENTS_MAX: usize = 100_000;

/// How stored strings appear in JSON: `?encoding=`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Encoding {
    /// As strings, or as `{"base64":"..."}` if they are not UTF-8.
    Utf8,
    /// As strings in base64.
    Base64,
    /// As the JSON values whose text they are.
    Json,
}

impl Encoding {
    pub(crate) fn from_parameter(value: Option<&[u8]>) -> Result<Self, Problem> {
        match value {
            None | Some(b"utf-8") => Ok(Self::Utf8),
            Some(b"base64") => Ok(Self::Base64),
            Some(b"json") => Ok(Self::Json),
            Some(_) => Err(Problem::bad_request("encoding: write utf-8, base64 or json")),
        }
    }

    /// The encoding of a hash's field names, which are never JSON.
    fn of_field_names(self) -> Self {
        if self == Self::Json { Self::Utf8 } else { self }
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::collection::Kind;
    use proptest::prelude::*;

    use super::*;

    fn round_trip(kind: Kind, encoding: Encoding, strings: &[&[u8]]) -> Vec<Vec<u8>> {
        let mut text = Vec::new();
        append(kind, encoding, strings, &mut text, |_| Ok(())).unwrap();
        parse(kind, encoding, &text).unwrap().into_iter().map(Vec::from).collect()
    }

    proptest! {
        #[test]
        fn any_bytes_survive_a_read_and_a_write(text: String, bytes: Vec<u8>) {
            let (mixed, binary) = ([text.as_bytes(), &bytes], [&bytes[..], &bytes]);
            for kind in [Kind::Hash, Kind::List, Kind::Set] {
                prop_assert_eq!(round_trip(kind, Encoding::Utf8, &mixed), mixed);
                prop_assert_eq!(round_trip(kind, Encoding::Base64, &binary), binary);
            }
        }

        #[test]
        fn any_score_survives(score in any::<f64>() | proptest::num::f64::INFINITE) {
            let score = format!("{score:?}");
            let strings = [b"[1.0]", score.as_bytes()];
            prop_assert_eq!(round_trip(Kind::SortedSet, Encoding::Json, &strings), strings);
        }
    }
}
