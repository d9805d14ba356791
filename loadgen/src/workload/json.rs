//! The operations and documents of `--workload json`. A document is an array of small objects, its
//! *items*.

use std::io::Write as _;

use crate::mix::parse_ratio;

/// The length of an item with the `[` or `,` before it. A document's last item is padded.
const ITEM_BYTES: usize = 64;
/// One item and the closing bracket.
pub(crate) const DOCUMENT_BYTES_MIN: usize = ITEM_BYTES + 1;
/// Gives every id seven digits, also in the largest document.
const FIRST_ID: usize = 1_000_000;
const ITEM_END: &[u8] = br#""}"#;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JsonOp {
    GetField,
    SetField,
    GetRoot,
    SetRoot,
}

impl JsonOp {
    pub(crate) const ALL: [Self; 4] =
        [Self::GetField, Self::SetField, Self::GetRoot, Self::SetRoot];
    pub(super) const NAMES: [&str; 4] = ["get-field", "set-field", "get-root", "set-root"];
}

/// The weight of each of [`JsonOp::ALL`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct JsonMix(pub(super) [usize; 4]);

impl JsonMix {
    pub(super) const DEFAULT: Self = Self([4, 4, 1, 1]);
    pub(super) const LOAD: Self = Self([0, 0, 0, 1]);

    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let mut weights = [0; 4];
        for op in parse_ratio(text, &JsonOp::NAMES)? {
            weights[op] += 1;
        }
        Ok(Self(weights))
    }

    /// Whether the documents must exist before the run.
    pub(crate) fn needs_documents(self) -> bool {
        !matches!(self.0, [0, 0, 0, _])
    }
}

/// Renders documents by copying a prefix of the longest, so that loadgen outpaces a JSON parser.
#[derive(Debug)]
pub(crate) struct Documents {
    items: Vec<u8>,
}

impl Documents {
    pub(crate) fn new(bytes_max: usize) -> Self {
        let mut items = Vec::with_capacity(bytes_max);
        for id in (FIRST_ID..).take(item_count(bytes_max)) {
            items.push(if id == FIRST_ID { b'[' } else { b',' });
            // Writing into a vector cannot fail.
            drop(write!(items, r#"{{"id":{id},"score":50000,"active":true,"name":"user{id}"}}"#));
        }
        Self { items }
    }

    /// Appends a document as long as `letters`, some of which pad its last name.
    pub(crate) fn render(&self, letters: &[u8], out: &mut Vec<u8>) {
        let items_bytes = item_count(letters.len()) * ITEM_BYTES;
        out.extend_from_slice(&self.items[..items_bytes - ITEM_END.len()]);
        out.extend_from_slice(&letters[items_bytes + 1..]);
        out.extend_from_slice(ITEM_END);
        out.push(b']');
    }
}

pub(crate) fn item_count(document_bytes: usize) -> usize {
    (document_bytes - 1) / ITEM_BYTES
}

/// The JSONPath of the field that operations read and write in an item.
pub(crate) fn field_path(item: usize) -> String {
    format!("$[{item}].score")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_is_valid_and_has_exactly_the_chosen_size() {
        let documents = Documents::new(400);
        for bytes in DOCUMENT_BYTES_MIN..=400 {
            let mut text = Vec::new();
            documents.render(&vec![b'x'; bytes], &mut text);
            let items: Vec<serde_json::Value> = serde_json::from_slice(&text).unwrap();
            assert_eq!((text.len(), items.len()), (bytes, item_count(bytes)));
            assert!(items.iter().all(|item| item["score"].is_u64()));
        }
    }
}
