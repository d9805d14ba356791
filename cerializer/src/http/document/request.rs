//! Requests for a value in a document, and the commands that serve them.

use std::borrow::Cow;

use hyper::header::{CONTENT_TYPE, HeaderMap};
use hyper::{Method, Request};
use piccolo_schema::kv::Expiry;

use crate::http::condition::Conditions;
use crate::http::problem::{Kind, Problem};
use crate::http::route::Route;
use crate::http::{head, operation, query};
use crate::resp::Commands;

/// What a request does with the value at its pointer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Action {
    Get,
    Head,
    Delete { allows_missing: bool },
    Put,
    JsonPatch,
    MergePatch,
}

/// A request without its key and body.
#[derive(Debug)]
pub(crate) struct DocumentRequest {
    pub(crate) action: Action,
    pub(crate) conditions: Conditions,
    pointer: Vec<u8>,
    expiry: Expiry,
}

impl DocumentRequest {
    pub(crate) fn parse<B>(request: &Request<B>) -> Result<Self, Problem> {
        let query = request.uri().query();
        let (action, [pointer, ttl]) = match *request.method() {
            Method::GET | Method::HEAD => {
                let [pointer] = query::parse(query, ["pointer"])?;
                let is_get = request.method() == Method::GET;
                (if is_get { Action::Get } else { Action::Head }, [pointer, None])
            }
            Method::DELETE => {
                let [pointer, missing] = query::parse(query, ["pointer", "missing"])?;
                let allows_missing = operation::allows_missing(missing.as_deref())?;
                (Action::Delete { allows_missing }, [pointer, None])
            }
            Method::PUT | Method::PATCH => {
                head::check_uncompressed(request)?;
                let is_put = request.method() == Method::PUT;
                let action = if is_put { Action::Put } else { patch_format(request.headers())? };
                (action, query::parse(query, ["pointer", "ttl"])?)
            }
            _ => return Err(Problem::method_not_allowed(Route::Document.allow())),
        };
        let pointer = pointer.map(Cow::into_owned).unwrap_or_default();
        let expiry = match ttl.as_deref() {
            None if action == Action::Put && pointer.is_empty() => Expiry::Never,
            None | Some(b"keep") => Expiry::Keep,
            Some(text) => operation::expiry(text)?,
        };
        Ok(Self { action, conditions: Conditions::of_request(request)?, pointer, expiry })
    }

    /// A request for a whole document.
    pub(crate) fn at_root(action: Action, conditions: Conditions, expiry: Expiry) -> Self {
        Self { action, conditions, pointer: Vec::new(), expiry }
    }

    pub(crate) fn command(&self, key: &[u8], body: Option<&[u8]>) -> Commands {
        let name = match self.action {
            Action::Get | Action::Head => "PICCOLO.JSON.GET",
            Action::Delete { .. } => "PICCOLO.JSON.DEL",
            Action::Put => "PICCOLO.JSON.SET",
            Action::JsonPatch => "PICCOLO.JSON.PATCH",
            Action::MergePatch => "PICCOLO.JSON.MERGE",
        };
        let options = self.options();
        let mut args = vec![name.as_bytes(), key, &self.pointer];
        args.extend(body);
        args.extend(options.iter().map(String::as_bytes));
        Commands::of(&args)
    }

    fn options(&self) -> Vec<String> {
        // A read whose condition fails gets everything but the text, which is what HEAD needs.
        if self.action == Action::Head {
            return Conditions::ABSENT.to_options();
        }
        let mut options = self.conditions.to_options();
        match self.expiry {
            Expiry::Keep => {}
            Expiry::Never => options.push("PERSIST".to_owned()),
            Expiry::InMs(ms) => options.extend(["PX".to_owned(), ms.to_string()]),
            Expiry::AtMs(ms) => options.extend(["PXAT".to_owned(), ms.to_string()]),
        }
        options
    }
}

/// The body cannot tell: an array is valid in both formats.
fn patch_format(headers: &HeaderMap) -> Result<Action, Problem> {
    let header = headers.get(CONTENT_TYPE).and_then(|header| header.to_str().ok());
    let media_type = header.and_then(|header| header.split(';').next()).unwrap_or_default();
    match media_type.trim().to_ascii_lowercase().as_str() {
        "application/json-patch+json" => Ok(Action::JsonPatch),
        "application/merge-patch+json" => Ok(Action::MergePatch),
        _ => Err(Problem::new(
            Kind::UnsupportedPatch,
            "Content-Type: write application/json-patch+json for an array of operations, or \
             application/merge-patch+json for an object with the members to change",
        )),
    }
}
