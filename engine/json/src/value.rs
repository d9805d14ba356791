//! A handle to one value of a document.

use std::borrow::Cow;
use std::ops::Range;

use smallvec::SmallVec;

use crate::budget::{DECODED_BYTES_PER_UNIT, skipping_units};
use crate::cursor::Cursor;
use crate::list::List;
use crate::member_search::find_member;
use crate::number::Number;
use crate::string::unquote;
use crate::text::Text;

/// The type of a value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Type {
    /// `null`.
    Null,
    /// `true` or `false`.
    Boolean,
    /// A number without a fraction or an exponent.
    Integer,
    /// Any other number.
    Float,
    /// A string.
    String,
    /// An array.
    Array,
    /// An object, whose members have distinct names and keep their order.
    Object,
}

/// A value in a stored document or in a [`Text`].
///
/// Finding an element, a length or the end of a value scans at most two pieces of a document.
#[derive(Clone, Copy, Debug)]
pub struct Value<'a> {
    start: Cursor<'a>,
    /// The offset of the parent's last delimiter before this value.
    delimiter_before: u32,
    is_first_child: bool,
    depth: u8,
}

/// The elements of an array, or the values of an object. `nth` does not visit what it skips.
#[derive(Clone, Debug)]
pub struct Children<'a> {
    /// The start of the first child, then of the last one returned; `None` at the end.
    cursor: Option<Cursor<'a>>,
    has_started: bool,
    has_names: bool,
    depth: u8,
    /// The cost of the text that the last step passed.
    pub(crate) step_units: usize,
}

/// The names and values of an object.
#[derive(Clone, Debug)]
pub struct Members<'a>(pub(crate) Children<'a>);

impl Value<'static> {
    /// `null`.
    pub const NULL: Self = Self::of_normalized(b"null");
    /// `true`.
    pub const TRUE: Self = Self::of_normalized(b"true");
    /// `false`.
    pub const FALSE: Self = Self::of_normalized(b"false");
    /// `0`.
    pub const ZERO: Self = Self::of_normalized(b"0");
    /// `[]`.
    pub const EMPTY_ARRAY: Self = Self::of_normalized(b"[]");
    /// `{}`.
    pub const EMPTY_OBJECT: Self = Self::of_normalized(b"{}");
}

impl<'a> Value<'a> {
    /// The whole document in `list`, which must not be empty.
    pub fn root(list: &'a dyn List) -> Self {
        Self { start: Cursor::at_start_of_list(list), ..Value::NULL }
    }

    pub(crate) const fn of_normalized(text: &'a [u8]) -> Self {
        let start = Cursor::at_start_of_text(text);
        Self { start, delimiter_before: 0, is_first_child: false, depth: 0 }
    }

    /// The type.
    pub fn value_type(self) -> Type {
        match self.start.byte() {
            b'n' => Type::Null,
            b't' | b'f' => Type::Boolean,
            b'"' => Type::String,
            b'[' => Type::Array,
            b'{' => Type::Object,
            _ if self.text().iter().any(|it| matches!(it, b'.' | b'e')) => Type::Float,
            _ => Type::Integer,
        }
    }

    /// Whether this is an array.
    pub fn is_array(self) -> bool {
        self.start.byte() == b'['
    }

    /// Whether this is an object.
    pub fn is_object(self) -> bool {
        self.start.byte() == b'{'
    }

    /// Whether this is `null`.
    pub fn is_null(self) -> bool {
        self.start.byte() == b'n'
    }

    /// Where the value starts in the document's text, which identifies it.
    pub fn offset(self) -> usize {
        self.start.offset()
    }

    /// The number of arrays and objects around the value.
    pub fn depth(self) -> usize {
        self.depth.into()
    }

    /// The length of the value's text.
    pub fn text_bytes(self) -> usize {
        match self.depth {
            0 => self.start.text_end(),
            _ => self.delimiter_after(0).offset() - self.offset(),
        }
    }

    /// Whether `other`, which is in the same document, is a descendant.
    pub fn contains(self, other: Value<'_>) -> bool {
        other.depth > self.depth
            && (self.offset()..self.offset() + self.text_bytes()).contains(&other.offset())
    }

    /// A member of an object. Unless the list has an index, the search reads each piece in which an
    /// earlier member starts, so use [`Self::members`] to find many.
    pub fn member(self, name: &str) -> Option<Self> {
        self.search_member(name, &mut 0)
    }

    /// As [`Self::member`]. Adds the cost of the pieces between the object's first and last one.
    pub(crate) fn search_member(self, name: &str, units: &mut usize) -> Option<Self> {
        let Children { cursor, depth, .. } = self.members().0;
        let (first, prefix) = (cursor?, member_prefix(name));
        let is_first_child = first.starts_with(&prefix[1..]);
        let before =
            if is_first_child { self.start } else { find_member(first, depth, &prefix, units) };
        (before.byte() != b'}').then(|| Self {
            start: before.advance(prefix.len()),
            delimiter_before: before.offset() as u32,
            is_first_child,
            depth,
        })
    }

    /// Whether its document can have an index of names.
    pub(crate) fn has_index(self) -> bool {
        self.start.list().is_some_and(|list| list.document_index().is_some())
    }

    /// An element of an array. A negative index counts from the end.
    pub fn element(self, index: i64) -> Option<Self> {
        if !self.is_array() {
            return None;
        }
        let index = if index < 0 { index + self.child_count()? as i64 } else { index };
        self.children().nth(index.try_into().ok()?)
    }

    /// The length of an array or an object.
    pub fn child_count(self) -> Option<usize> {
        let Children { cursor, depth, .. } = self.children();
        self.is_container().then(|| cursor.map_or(0, |first| first.count_commas(depth) + 1))
    }

    /// Whether this is an array or an object, and not empty.
    pub fn has_children(self) -> bool {
        self.children().cursor.is_some()
    }

    /// The elements of an array or the values of an object; none for other types.
    pub fn children(self) -> Children<'a> {
        let inside = self.is_container().then(|| self.start.advance(1));
        let cursor = inside.filter(|it| !matches!(it.byte(), b']' | b'}'));
        Children {
            cursor,
            has_started: false,
            has_names: self.is_object(),
            depth: self.depth + 1,
            step_units: 0,
        }
    }

    /// The members of an object; none for other types.
    pub fn members(self) -> Members<'a> {
        Members(if self.is_object() { self } else { Value::NULL }.children())
    }

    /// The content of a boolean.
    pub fn as_bool(self) -> Option<bool> {
        matches!(self.start.byte(), b't' | b'f').then(|| self.start.byte() == b't')
    }

    /// The content of a number.
    pub fn as_number(self) -> Option<Number> {
        let is_number = matches!(self.start.byte(), b'-' | b'0'..=b'9');
        if is_number { Number::from_normalized(&self.text()) } else { None }
    }

    /// The content of a string, without escapes.
    pub fn as_str(self) -> Option<Cow<'a, str>> {
        if self.start.byte() == b'"' { unquote(self.text()) } else { None }
    }

    /// The length of a string's content in UTF-8, without a copy.
    pub fn string_bytes(self) -> Option<usize> {
        (self.start.byte() == b'"').then(|| {
            let bytes = self.text_bytes();
            bytes - self.start.escapes(bytes).added_bytes as usize - "\"\"".len()
        })
    }

    /// The compact text, which is copied only if it spans pieces.
    pub fn text(self) -> Cow<'a, [u8]> {
        self.start.read(self.text_bytes())
    }

    /// Appends the compact text.
    pub fn write(self, out: &mut Vec<u8>) {
        let bytes = self.text_bytes();
        out.reserve(bytes);
        self.start.for_each_part(bytes, &mut |part| out.extend_from_slice(part));
    }

    /// Visits the compact text without copying it. A part may end inside a character.
    pub fn for_each_part(self, visit: &mut dyn FnMut(&'a [u8])) {
        self.start.for_each_part(self.text_bytes(), visit);
    }

    /// A copy that is independent of the document.
    pub fn to_text(self) -> Text {
        Text::of_normalized(self.text().into_owned())
    }

    /// Whether the value's parent is an array.
    pub fn is_element(self) -> bool {
        self.depth() > 0 && self.name_range().is_none()
    }

    pub(crate) fn is_container(self) -> bool {
        self.is_array() || self.is_object()
    }

    /// Where a member's name is, with its quotes.
    pub(crate) fn name_range(self) -> Option<Range<usize>> {
        let start = self.delimiter_before as usize + 1;
        (start < self.offset()).then(|| start..self.offset() - 1)
    }

    /// Not for the root.
    pub(crate) fn later_sibling_count(self) -> usize {
        self.start.count_commas(self.depth)
    }

    /// The existing child of the same parent whose index is greater by `distance`.
    pub(crate) fn later_sibling(self, distance: usize) -> Self {
        let (cursor, has_names) = (Some(self.start), self.name_range().is_some());
        let mut later =
            Children { cursor, has_started: true, has_names, depth: self.depth, step_units: 0 };
        distance.checked_sub(1).map_or(self, |skipped| later.nth(skipped).expect("a sibling"))
    }

    /// The parent's delimiter before this value and its name. Not for the root.
    pub(crate) fn delimiter_before(self) -> Delimiter {
        let offset = self.delimiter_before as usize;
        if self.is_first_child { Delimiter::Opening(offset) } else { Delimiter::Comma(offset) }
    }

    /// The parent's delimiter after this value and up to `siblings` more. Not for the root.
    pub(crate) fn delimiter_after(self, siblings: usize) -> Delimiter {
        let found = self.start.nth_delimiter(self.depth, siblings);
        let offset = found.offset();
        if found.byte() == b',' { Delimiter::Comma(offset) } else { Delimiter::Closing(offset) }
    }
}

impl<'a> Children<'a> {
    /// Also returns the start of the child's name, if children have names.
    fn nth_with_start(&mut self, skipped: usize) -> Option<(Cursor<'a>, Value<'a>)> {
        self.step_units = 0;
        let (mut cursor, depth) = (self.cursor.take()?, self.depth);
        let commas = skipped.saturating_add(self.has_started.into());
        if commas > 0 {
            let delimiter = cursor.nth_delimiter(depth, commas - 1);
            self.step_units += skipping_units(delimiter.offset() - cursor.offset());
            cursor = (delimiter.byte() == b',').then(|| delimiter.advance(1))?;
        }
        let start = if self.has_names { cursor.skip_name() } else { cursor };
        self.step_units += (start.offset() - cursor.offset()) / DECODED_BYTES_PER_UNIT;
        (self.cursor, self.has_started) = (Some(start), true);
        let delimiter_before = cursor.offset() as u32 - 1;
        Some((cursor, Value { start, delimiter_before, is_first_child: commas == 0, depth }))
    }
}

impl<'a> Iterator for Children<'a> {
    type Item = Value<'a>;

    fn next(&mut self) -> Option<Value<'a>> {
        Some(self.nth_with_start(0)?.1)
    }

    fn nth(&mut self, skipped: usize) -> Option<Value<'a>> {
        Some(self.nth_with_start(skipped)?.1)
    }
}

impl<'a> Iterator for Members<'a> {
    type Item = (Cow<'a, str>, Value<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        Self::nth(self, 0)
    }

    fn nth(&mut self, skipped: usize) -> Option<Self::Item> {
        let (name, value) = self.0.nth_with_start(skipped)?;
        let colon = value.offset() - 1;
        Some((unquote(name.read(colon - name.offset()))?, value))
    }
}

/// The offset of a container's bracket, or of a comma between its children.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Delimiter {
    Opening(usize),
    Comma(usize),
    Closing(usize),
}

impl Delimiter {
    pub(crate) fn offset(self) -> usize {
        let (Self::Opening(offset) | Self::Comma(offset) | Self::Closing(offset)) = self;
        offset
    }
}

/// `,"name":`
fn member_prefix(name: &str) -> SmallVec<[u8; 64]> {
    let mut prefix = SmallVec::from_slice(b",\"");
    if name.bytes().any(|it| matches!(it, ..b' ' | b'"' | b'\\')) {
        prefix.extend_from_slice(&Text::string(name).as_bytes()[1..]);
    } else {
        prefix.extend_from_slice(name.as_bytes());
        prefix.push(b'"');
    }
    prefix.push(b':');
    prefix
}
