//! The stored format, and how much of it an operation reads and writes.

use std::cell::Cell;

use super::model::{join, parse, text_of, to_list};
use crate::scan::Scanner;
use crate::split::Capacity;
use crate::summary::{SUMMARY_BYTES, Summary};
use crate::tree::{Tree, pack_root};
use crate::{Edits, List, Value, is_complete};

/// Asserts that the summaries are current, and that only the last element of a level is short.
pub(super) fn check_tree(list: &Vec<Vec<u8>>, capacity: Capacity) {
    let (tree, mut scanner, mut summaries) = (Tree::new(list), Scanner::default(), Vec::new());
    assert_eq!(list.len(), tree.level_start(tree.height) + 1);
    for level in 0..tree.height {
        let elements = &list[tree.level_start(level)..tree.level_start(level + 1)];
        assert!(elements.iter().rev().skip(1).all(|it| it.len() >= capacity.bytes_min(level)));
        assert!(level == 0 || elements.concat() == summaries);
        summaries.clear();
        for element in elements {
            if level == 0 {
                assert!((1..=capacity.piece_bytes).contains(&element.len()));
                summaries.extend(Summary::of_piece(element, &mut scanner).pack());
            } else {
                assert!(element.len() <= capacity.node_children * SUMMARY_BYTES);
                let mut summary = Summary::of_children(element);
                summary.counts.add_element(level);
                summaries.extend(summary.pack());
            }
        }
    }
    if tree.height > 0 {
        assert!(tree.text_bytes() > capacity.piece_bytes);
        assert_eq!(list.last(), Some(&pack_root(tree.height, &summaries)));
    }
}

/// Logs and backups hold these bytes, so every later version must read them.
#[test]
fn the_stored_format_is_fixed() {
    let text = r#"[1,"\n,b",2,[3,4],5]"#;
    let stored = vec![
        br#"[1,"\"#.to_vec(),
        br#"n,b","#.to_vec(),
        b"2,[3,".to_vec(),
        b"4],5]".to_vec(),
        [
            [5, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0],
            [5, 0, 0, 0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 1, 1, 2],
        ]
        .concat(),
        [
            [5, 0, 0, 0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 1, 1, 0],
            [5, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 2, 0],
        ]
        .concat(),
        [
            &[2, 20, 0, 0, 0, 4, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0][..],
            &[10, 0, 0, 0, 0, 0, 0, 0, 2, 0, 1, 0, 0, 0, 0, 0],
            &[10, 0, 0, 0, 0, 0, 0, 0, 2, 0, 1, 0, 0, 0, 1, 0],
        ]
        .concat(),
    ];
    assert_eq!(to_list(text, Capacity { piece_bytes: 5, node_children: 2 }), stored);
    assert_eq!((text_of(&stored).as_str(), Value::root(&stored).child_count()), (text, Some(5)));
    assert_eq!(parse(text).to_list(), [text.as_bytes()]);
}

#[test]
fn an_edit_of_a_megabyte_reads_a_few_elements_and_writes_under_4_kb() {
    let mut list = Counted { elements: items(10_000), reads: Cell::new(0) };
    for step in 0..300 {
        let (array, mut edits) = (Value::root(&list), Edits::new(&list, usize::MAX));
        let (item, new) = (array.element(-1 - step * 7).unwrap(), parse(&format!("\"{step:80}\"")));
        match step % 3 {
            0 => edits.replace(item.member("id").unwrap_or(item), new.root()),
            1 => edits.insert(array, usize::MAX, &[new.root()]),
            _ => edits.remove(item),
        }
        let changes = edits.finish().unwrap();
        assert!(changes.written_bytes() < 4000 && list.reads.take() < 30, "step {step}");
        changes.apply(&mut list.elements);
    }
    check_tree(&list.elements, Capacity::DEFAULT);
}

#[test]
fn a_batch_writes_each_element_once() {
    let mut list = items(1000);
    let mut edits = Edits::new(&list, usize::MAX);
    Value::root(&list).children().for_each(|it| edits.remove(it.member("note").unwrap()));
    let changes = edits.finish().unwrap();
    changes.apply(&mut list);
    assert_eq!(changes.written_bytes(), list.concat().len());
    check_tree(&list, Capacity::DEFAULT);
}

fn items(count: usize) -> Vec<Vec<u8>> {
    let items = (0..count).map(|id| format!(r#"{{"note":"{id:80}","id":{id}}}"#));
    to_list(&format!("[{}]", join(items)), Capacity::DEFAULT)
}

struct Counted {
    elements: Vec<Vec<u8>>,
    reads: Cell<usize>,
}

impl List for Counted {
    fn element_count(&self) -> usize {
        self.elements.len()
    }

    fn element(&self, index: usize) -> &[u8] {
        self.reads.update(|reads| reads + 1);
        self.elements.element(index)
    }
}

#[test]
fn no_prefix_of_a_list_is_complete() {
    let text = format!(r#"["{}"]"#, "\x7f".repeat(3000));
    for piece_bytes in [2, 17, 33, 1020] {
        let mut list = Vec::new();
        let capacity = Capacity { piece_bytes, node_children: 4 };
        capacity.build(0, text.as_bytes(), &mut |element| list.push(element.to_vec()));
        assert!(is_complete(&list));
        for count in (2..list.len()).rev() {
            list.truncate(count);
            assert!(!is_complete(&list), "{count} elements of {piece_bytes} bytes");
        }
    }
}
