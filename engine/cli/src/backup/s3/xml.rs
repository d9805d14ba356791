//! The XML of requests and replies. Namespaces are ignored, since each service has its own or none.

use percent_encoding::percent_decode_str;
use roxmltree::{Document, Node};

use super::credentials::Credentials;
use crate::backup::store::Object;

pub(super) struct Page {
    pub(super) objects: Vec<Object>,
    /// The continuation token.
    pub(super) next: Option<String>,
}

/// A page of a listing, with names that omit `prefix`.
pub(super) fn page(body: &[u8], prefix: &str) -> Option<Page> {
    parse(body, "ListBucketResult", |list| {
        let is_encoded = text(list, "EncodingType") == Some("url");
        let decode = |key: &str| percent_decode_str(key).decode_utf8_lossy().into_owned();
        let objects = children(list, "Contents").filter_map(|item| {
            let key = text(item, "Key")?;
            // Servers differ in whether they encode keys, say so, and write a space as a plus.
            let mut readings = [decode(&key.replace('+', " ")), decode(key), key.into()];
            if !is_encoded {
                readings.reverse();
            }
            let name = readings.iter().find_map(|it| it.strip_prefix(prefix))?.into();
            Some(Object { name, bytes: text(item, "Size")?.parse().ok()? })
        });
        let token = text(list, "NextContinuationToken").map(String::from);
        let next = match text(list, "IsTruncated") {
            // A listing that ends early would hide the latest backups.
            Some("true") => Some(token?),
            Some("false") => None,
            _ => token,
        };
        Some(Page { objects: objects.collect(), next })
    })
}

/// The code and the message.
pub(super) fn error(body: &[u8]) -> Option<(String, String)> {
    parse(body, "Error", |it| {
        Some((text(it, "Code")?.into(), text(it, "Message").unwrap_or_default().into()))
    })
}

pub(super) fn upload_id(body: &[u8]) -> Option<String> {
    parse(body, "UploadId", |it| it.text().map(String::from))
}

/// The ids of the open uploads of `key`.
pub(super) fn open_uploads(body: &[u8], key: &str) -> Option<Vec<String>> {
    parse(body, "ListMultipartUploadsResult", |list| {
        let uploads = children(list, "Upload").filter(|it| text(*it, "Key") == Some(key));
        uploads.map(|it| text(it, "UploadId").map(String::from)).collect()
    })
}

/// The request that completes a multipart upload.
pub(super) fn completion<'a>(etags: impl Iterator<Item = &'a str>) -> String {
    let parts = etags.zip(1..).map(|(etag, number)| {
        let etag = etag.replace('&', "&amp;").replace('<', "&lt;");
        format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>")
    });
    let parts = parts.collect::<Vec<_>>().concat();
    format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>")
}

pub(super) fn completed(body: &[u8]) -> Option<()> {
    parse(body, "CompleteMultipartUploadResult", |_| Some(()))
}

pub(super) fn credentials(body: &[u8]) -> Option<Credentials> {
    parse(body, "Credentials", |it| Credentials::from_fields(|name| text(it, name)))
}

/// Reads the first element with this name.
fn parse<T>(body: &[u8], name: &str, read: impl FnOnce(Node<'_, '_>) -> Option<T>) -> Option<T> {
    // S3 sends whitespace to keep a slow reply alive.
    let text = String::from_utf8_lossy(body.trim_ascii());
    let document = Document::parse(&text).ok()?;
    read(document.descendants().find(|it| it.tag_name().name() == name)?)
}

fn children<'a, 'b>(parent: Node<'a, 'b>, name: &str) -> impl Iterator<Item = Node<'a, 'b>> {
    parent.children().filter(move |it| it.tag_name().name() == name)
}

fn text<'a>(parent: Node<'a, '_>, name: &str) -> Option<&'a str> {
    children(parent, name).next()?.text()
}
