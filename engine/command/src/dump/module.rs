//! The payloads of JSON documents and Bloom filters.

use piccolo_rdb::Format;
use piccolo_rdb::module::{DocumentOrFilter, write_document, write_filter};
use piccolo_rdb::payload::{self, PayloadError};
use piccolo_schema::limits::VALUE_BYTES_MAX;
use piccolo_store::collection::{Collection, CollectionType, OwnedCollection};
use piccolo_store::keyspace::Keyspace;
use piccolo_store::keyspace::settings::CommandSettings;

use crate::bad_argument::BadArgument;
use crate::bloom::layout;
use crate::json::stored::{self, Document};

/// The payload of a document or a filter.
pub(super) fn to_payload(
    value: Collection<'_>,
    format: Option<Format>,
) -> Result<Vec<u8>, PayloadError> {
    if value.collection_type() == CollectionType::Json {
        let settings = CommandSettings::default();
        let document = Document::new(value, &settings).ok().flatten();
        let document = document.ok_or(PayloadError::Damaged)?;
        return Ok(payload::build_module(|to| write_document(&document.root().text(), to)));
    }
    if let Some(format) = format.filter(|it| it.is_valkey()) {
        return Err(PayloadError::NotInFormat(format, "the Bloom filters of Redis"));
    }
    let header = layout::read_header(value).ok_or(PayloadError::Damaged)?;
    if header.bitmap_bytes() > VALUE_BYTES_MAX as u64 {
        return Err(PayloadError::TooLarge);
    }
    Ok(payload::build_module(|to| {
        write_filter(&header, to, |range, to| {
            layout::read_bitmap(value, range, to);
            Ok(())
        })
    }))
}

/// A collection without a key.
pub(super) fn build(
    value: &DocumentOrFilter,
    keyspace: &Keyspace<'_>,
) -> Result<OwnedCollection, BadArgument> {
    Ok(match value {
        DocumentOrFilter::Document(text) => stored::build(keyspace, text)?,
        DocumentOrFilter::Filter(header, bitmap) => {
            let (filter, ()) = keyspace.build_of_type(CollectionType::Bloom, |editor| {
                layout::write_header(editor, header);
                layout::write_bitmap(editor, 0, bitmap);
            });
            filter
        }
    })
}
