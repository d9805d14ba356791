//! JSON documents as compact text in pieces, and the paths and patches that read and edit them.
//!
//! [`Text`] validates and normalizes input, and splits it into the elements of a [`List`]. A
//! [`Value`] reads a part of either without parsing the rest. [`Edits`] turns edits of values into
//! the replacement of a few elements. `docs/internals/documents.md` describes the stored format.
//!
//! ```
//! use piccolo_json::{Edits, Text, Value};
//!
//! let mut list = Text::parse(br#"{ "tags": [1.50] }"#)?.to_list();
//! let mut edits = Edits::new(&list, 1 << 20);
//! edits.insert(Value::root(&list).member("tags").unwrap(), 0, &[Value::TRUE]);
//! edits.finish()?.apply(&mut list);
//! assert_eq!(Value::root(&list).to_text().to_string(), r#"{"tags":[true,1.5]}"#);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod budget;
mod cursor;
mod duplicates;
mod edits;
mod equality;
mod format;
mod index;
mod limits;
mod list;
mod location;
mod lookup;
mod member_search;
mod merge;
mod normalize;
mod number;
mod overlay;
mod patch;
mod path;
mod plan;
mod pointer;
mod rewrite;
mod scan;
mod split;
mod string;
mod summary;
mod swap;
#[cfg(test)]
mod tests;
mod text;
mod tree;
mod value;

pub use budget::{Budget, WorkError};
pub use edits::{Changes, Edits};
pub use format::Format;
pub use index::DocumentIndex;
pub use limits::{DEPTH_MAX, LimitError};
pub use list::{List, ListMut};
pub use location::{last_edited, relocate};
pub use merge::{merge, merge_into_nothing};
pub use normalize::ParseError;
pub use number::Number;
pub use overlay::Overlay;
pub use patch::{FailedStep, InvalidStep, Patch, PatchError};
pub use path::{Matches, Path, PathError, is_legacy_path, is_root_path};
pub use pointer::{Pointer, PointerError};
pub use string::write_string;
pub use swap::RemovalOrder;
pub use text::Text;
pub use tree::is_complete;
pub use value::{Children, Members, Type, Value};
