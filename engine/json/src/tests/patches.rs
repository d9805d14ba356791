//! Compares JSON Pointer, JSON Patch and merge patch with edits of serde_json's trees.

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value as Json, json};

use super::model::{parse, text_of};
use crate::{
    Budget, Changes, Edits, FailedStep, InvalidStep, LimitError, Patch, PatchError, Pointer,
    PointerError, Value, WorkError, merge,
};

const BYTES_MAX: usize = 1 << 20;

fn list_of(document: &Json) -> Vec<Vec<u8>> {
    parse(&document.to_string()).to_list()
}

fn after(document: &Json, changes: &Changes) -> Json {
    let mut list = list_of(document);
    changes.apply(&mut list);
    serde_json::from_str(&text_of(&list)).unwrap()
}

fn patched(document: &Json, base: &str, patch: &Json) -> Result<Changes, PatchError> {
    let base = Pointer::parse(base.as_bytes()).unwrap();
    Patch::parse(&parse(&patch.to_string()))?.run(&list_of(document), base, BYTES_MAX)
}

fn merged(document: &Json, patch: &Json) -> Changes {
    let (list, patch) = (list_of(document), parse(&patch.to_string()));
    let mut edits = Edits::new(&list, BYTES_MAX);
    merge(&mut edits, Value::root(&list), patch.root(), &mut Budget::without_base()).unwrap();
    edits.finish().unwrap()
}

fn model_add(document: &mut Json, path: &str, new: Json) -> Option<()> {
    let Some((parent, token)) = path.rsplit_once('/') else {
        *document = new;
        return Some(());
    };
    match document.pointer_mut(parent)? {
        Json::Object(members) => drop(members.insert(token.replace("~1~0", "/~"), new)),
        Json::Array(all) if token == "-" => all.push(new),
        Json::Array(all) => all.insert(token.parse().ok().filter(|&it| it <= all.len())?, new),
        _ => return None,
    }
    Some(())
}

fn model_remove(document: &mut Json, path: &str) -> Option<Json> {
    document.pointer(path)?;
    let (parent, token) = path.rsplit_once('/')?;
    match document.pointer_mut(parent)? {
        Json::Array(all) => Some(all.remove(token.parse().ok()?)),
        object => object.as_object_mut()?.remove(&token.replace("~1~0", "/~")),
    }
}

fn model_step(before: &Json, step: &Json) -> Option<Json> {
    let (path, from, value) = (step["path"].as_str()?, step["from"].as_str()?, &step["value"]);
    let mut document = before.clone();
    match step["op"].as_str()? {
        "add" => model_add(&mut document, path, value.clone())?,
        "remove" => drop(model_remove(&mut document, path)?),
        "replace" => *document.pointer_mut(path)? = value.clone(),
        "copy" => model_add(&mut document, path, before.pointer(from)?.clone())?,
        "move" if from == path => before.pointer(from).map(drop)?,
        "move" if path.starts_with(from) => return None,
        "move" => {
            let moved = model_remove(&mut document, from)?;
            model_add(&mut document, path, moved)?;
        }
        _ => (before.pointer(path)? == value).then_some(())?,
    }
    Some(document)
}

fn model_merge(target: &Json, patch: &Json) -> Json {
    let Json::Object(patch) = patch else { return patch.clone() };
    let mut members = target.as_object().cloned().unwrap_or_default();
    for (name, value) in patch {
        members.remove(name);
        if !value.is_null() {
            members.insert(name.clone(), model_merge(&target[name], value));
        }
    }
    members.into()
}

/// Few names, so that pointers often exist, and a string that spans pieces.
fn documents() -> impl Strategy<Value = Json> {
    select(vec![json!(null), json!(1), json!("x".repeat(900))]).prop_recursive(3, 30, 2, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..4).prop_map(Json::from),
            btree_map(select(&["0", "1", "/~"]), inner, 0..4).prop_map(Json::from_iter),
        ]
    })
}

fn steps() -> impl Strategy<Value = Json> {
    let pointers = || "(/(0|0|1|-|~1~0)){0,2}";
    let operations = select(&["add", "remove", "replace", "move", "copy", "test"]);
    (operations, pointers(), pointers(), documents())
        .prop_map(|it| json!({"op": it.0, "path": it.1, "from": it.2, "value": it.3}))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn a_patch_agrees_with_the_model(target in documents(), steps in vec(steps(), 0..12)) {
        let (document, mut expected, mut patch) = (json!([0, target, 2]), target, Vec::new());
        for step in steps {
            match model_step(&expected, &step) {
                Some(next) => {
                    expected = next;
                    patch.push(step);
                }
                None => prop_assert!(patched(&expected, "", &json!([step])).is_err()),
            }
        }
        let changes = patched(&document, "/1", &patch.into())?;
        prop_assert_eq!(after(&document, &changes), json!([0, expected, 2]));
    }

    #[test]
    fn a_merge_agrees_with_the_model(
        targets in [documents(), documents()],
        patches in [documents(), documents()],
    ) {
        let document: Json = ["a", "b"].into_iter().zip(targets).collect();
        let patch: Json = ["b", "c"].into_iter().zip(patches).collect();
        let changes = merged(&document, &patch);
        prop_assert_eq!(after(&document, &changes), model_merge(&document, &patch));
    }
}

#[test]
fn put_replaces_or_creates() {
    let document = json!({"a": [0]});
    for (pointer, expected) in [
        ("", Ok((false, json!(true)))),
        ("/a/0", Ok((false, json!({"a": [true]})))),
        ("/a/1", Ok((true, json!({"a": [0, true]})))),
        ("/a/-", Ok((true, json!({"a": [0, true]})))),
        ("/~01", Ok((true, json!({"a": [0], "~1": true})))),
        ("/a/2", Err(PointerError::BadIndex)),
        ("/a/00", Err(PointerError::BadIndex)),
        ("/a/+0", Err(PointerError::BadIndex)),
        ("/a/0/b", Err(PointerError::NoParent)),
        ("/b/c", Err(PointerError::NoParent)),
    ] {
        let (list, pointer) = (list_of(&document), Pointer::parse(pointer.as_bytes()).unwrap());
        let mut edits = Edits::new(&list, BYTES_MAX);
        let is_new = pointer.put(&mut edits, Value::root(&list), Value::TRUE);
        assert_eq!(is_new.map(|it| (it, after(&document, &edits.finish().unwrap()))), expected);
    }
}

#[test]
fn an_invalid_pointer_has_a_position() {
    for (pointer, position) in [("a", 1), ("/a~", 3), ("/~0~2", 4)] {
        assert_eq!(Pointer::parse(pointer.as_bytes()).unwrap_err().position(), position);
    }
}

#[test]
fn an_error_names_the_step_and_the_cause() {
    let invalid = |cause| PatchError::Invalid { step: 1, cause };
    let failed = |cause| PatchError::Failed { step: 1, cause };
    for (step, expected) in [
        (json!(1), invalid(InvalidStep::UnknownOperation)),
        (json!({"op": "add", "path": ""}), invalid(InvalidStep::MissingValue)),
        (json!({"op": "copy", "path": ""}), invalid(InvalidStep::MissingPointer("from"))),
        (json!({"op": "move", "from": "", "path": "/a"}), invalid(InvalidStep::MovesIntoItself)),
        (json!({"op": "copy", "from": "/a", "path": ""}), failed(FailedStep::NoSource)),
        (json!({"op": "test", "path": "", "value": []}), failed(FailedStep::NotEqual)),
        (json!({"op": "remove", "path": ""}), failed(FailedStep::RemovesTarget)),
    ] {
        let patch = json!([{"op": "remove", "path": "/a"}, step]);
        assert_eq!(patched(&json!({"a": 1}), "", &patch).unwrap_err(), expected);
    }
}

#[test]
fn repeated_steps_stop_at_a_limit() {
    let refusal = |step, count| patched(&json!([0]), "", &vec![step; count].into()).unwrap_err();
    let too_large = PatchError::Limit(LimitError::TooLarge { bytes_max: BYTES_MAX });
    assert_eq!(refusal(json!({"op": "copy", "from": "", "path": "/-"}), 60), too_large);
    assert_eq!(refusal(json!(0), 100_001), PatchError::Work(WorkError::TooManySteps));
    let nesting = vec![json!({"op": "copy", "from": "", "path": "/a"}); 200].into();
    assert_eq!(
        patched(&json!({}), "", &nesting).unwrap_err(),
        PatchError::Limit(LimitError::TooDeep)
    );
}

#[test]
fn a_patch_writes_each_changed_piece_once() {
    let document = vec!["x".repeat(100); 5000].into();
    let step = |it| json!({"op": "replace", "path": format!("/{}", it % 2 * 4000), "value": it});
    let changes = patched(&document, "", &(0..100).map(step).collect()).unwrap();
    assert!((1..6000).contains(&changes.written_bytes()), "{}", changes.written_bytes());
}

#[test]
fn a_wide_merge_is_linear_and_writes_only_what_changes() {
    let document: Json = (0..10_000).map(|it| (it.to_string(), 0)).collect();
    let mut patch = document.clone();
    patch["5000"] = json!("new");
    let changes = merged(&document, &patch);
    assert!(changes.written_bytes() < 4000);
    assert_eq!(after(&document, &changes), patch);
}
