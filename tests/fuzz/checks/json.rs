//! JSON text, paths and patches. The input has three lines: a document, a path or a JSON Pointer,
//! and a value or a patch.
//!
//! Parsing, pointers and merging agree with serde_json. After any edit, the text is normalized and
//! within the limits, and navigation finds the same values as parsing it.

use piccolo_json::{
    Budget, Changes, Edits, Patch, Path, Pointer, RemovalOrder, Text, Value, merge,
};
use serde_json::{Value as Json, json};

const BYTES_MAX: usize = 64 << 10;
/// The first few `#` of a line become long strings, so that short input spans several pieces.
const EXPANSIONS_MAX: usize = 4;

type List = Vec<Vec<u8>>;

/// Returns whether the path has a match, or the JSON Patch succeeds.
pub(crate) fn check(input: &[u8]) -> bool {
    let mut lines = input.split(|byte| *byte == b'\n');
    let [document, path, argument] = [(); 3].map(|()| lines.next().unwrap_or_default());
    let (Some(document), Some(argument)) = (parse(document), parse(argument)) else { return false };
    let list = document.to_list();
    check_merge(&list, argument.root());
    check_path(&list, path, argument.root()).or(check_pointer(&list, path, &argument)).is_some()
}

fn parse(line: &[u8]) -> Option<Text> {
    let parts: Vec<_> = line.splitn(EXPANSIONS_MAX + 1, |byte| *byte == b'#').collect();
    let input = parts.join("some text, with \\\"\u{e9}\\\" and ]} \\\\".repeat(25).as_bytes());
    let text = match Text::parse(&input) {
        Err(error) if error.is_too_deep() => return None,
        result => result.ok(),
    };
    assert_eq!(text.as_ref().map(|it| to_tree(it.root())), read(&input));
    text
}

fn check_path(list: &List, path: &[u8], new: Value<'_>) -> Option<()> {
    let (path, root) = (Path::parse(path).ok()?, Value::root(list));
    let matches = path.select(root, &mut Budget::new()).ok()?;
    let first = path.first(root, &mut Budget::new()).expect("less work");
    assert_eq!(first.map(Value::offset), matches.first().map(|it| it.offset()));
    let mut edits = Edits::new(list, BYTES_MAX).with_swap_removal(RemovalOrder::ByName);
    for target in matches {
        match target.offset() % 4 {
            0 => edits.replace(target, new),
            1 => edits.remove(target),
            index => {
                edits.insert(target, index - 2, &[new]);
                edits.append_to_string(target, "\\");
            }
        }
    }
    apply(list, &edits.finish().ok()?);
    first.map(drop)
}

fn check_pointer(list: &List, text: &[u8], argument: &Text) -> Option<()> {
    let (pointer, root) = (Pointer::parse(text).ok()?, Value::root(list));
    let text = str::from_utf8(text).expect("a valid pointer");
    assert_eq!(pointer.get(root).map(to_tree).as_ref(), to_tree(root).pointer(text));
    let mut edits = Edits::new(list, BYTES_MAX);
    pointer.put(&mut edits, root, argument.root()).ok()?;
    let result = apply(list, &edits.finish().ok()?);
    assert!(text.ends_with("/-") || result.pointer(text) == Some(&to_tree(argument.root())));
    apply(list, &Patch::parse(argument).ok()?.run(list, pointer, BYTES_MAX).ok()?);
    Some(())
}

fn check_merge(list: &List, patch: Value<'_>) {
    let (root, mut edits) = (Value::root(list), Edits::new(list, usize::MAX));
    if merge(&mut edits, root, patch, &mut Budget::new()).is_ok() {
        let changes = edits.finish().expect("no deeper than the document or the patch");
        assert_eq!(apply(list, &changes), merged(to_tree(root), to_tree(patch)));
    }
}

/// The algorithm of RFC 7396.
fn merged(target: Json, patch: Json) -> Json {
    let Json::Object(patch) = patch else { return patch };
    let Json::Object(mut members) = target else { return merged(json!({}), patch.into()) };
    for (name, value) in patch {
        let old = members.remove(&name).unwrap_or_default();
        if !value.is_null() {
            members.insert(name, merged(old, value));
        }
    }
    members.into()
}

fn apply(list: &List, changes: &Changes) -> Json {
    let mut list = list.clone();
    changes.apply(&mut list);
    let (text, tree) = (Value::root(&list).to_text(), to_tree(Value::root(&list)));
    assert!(text.as_bytes().len() <= BYTES_MAX);
    assert_eq!(Text::parse(text.as_bytes()).as_ref(), Ok(&text));
    assert_eq!(tree, read(text.as_bytes()).expect("valid text"));
    tree
}

fn to_tree(value: Value<'_>) -> Json {
    assert_eq!(value.child_count().unwrap_or(0), value.children().count());
    if value.is_array() {
        value.children().map(to_tree).collect()
    } else if value.is_object() {
        value.members().map(|(name, member)| (name, to_tree(member))).collect()
    } else {
        read(&value.text()).expect("a scalar")
    }
}

/// Parses without serde_json's depth limit, which is lower than ours.
fn read(text: &[u8]) -> Option<Json> {
    let mut parser = serde_json::Deserializer::from_slice(text);
    parser.disable_recursion_limit();
    let mut values = parser.into_iter();
    values.next()?.ok().filter(|_| values.next().is_none())
}
