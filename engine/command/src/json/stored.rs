//! Documents in the keyspace. A document is a list whose elements only `piccolo_json` interprets.

use std::ops::Range;

use piccolo_json::{
    Budget, Changes, DocumentIndex, LimitError, List, ListMut, Text, Value, is_complete,
};
use piccolo_store::collection::{Collection, CollectionType, Editor, ListIndex, OwnedCollection};
use piccolo_store::keyspace::settings::CommandSettings;
use piccolo_store::keyspace::{Key, Keyspace};

use crate::bad_argument::BadArgument;
use crate::bad_argument::json::BadJson;

/// A new document with an object of this many members is indexed at once, while its text is in the
/// CPU's caches. Any other is indexed by the first search that needs it.
const INDEXED_MEMBERS_MIN: usize = 4096;

/// A stored document.
#[derive(Clone, Copy)]
pub(crate) struct Document<'a> {
    elements: Collection<'a>,
    settings: &'a CommandSettings,
}

/// What a command does to its key. The key keeps its TTL.
pub(crate) enum Change {
    None,
    Edit(Changes),
    /// Creates or replaces the whole document.
    Put(Text),
    Delete,
}

impl<'a> Document<'a> {
    /// `None` for the empty collection, which stands for an absent key.
    pub(crate) fn new(
        elements: Collection<'a>,
        settings: &'a CommandSettings,
    ) -> Result<Option<Self>, BadJson> {
        let document = Self { elements, settings };
        if !is_complete(&document) {
            return Err(BadJson::Incomplete);
        }
        Ok((!elements.is_empty()).then_some(document))
    }

    pub(crate) fn root(&self) -> Value<'_> {
        Value::root(self)
    }
}

impl List for Document<'_> {
    fn element_count(&self) -> usize {
        self.elements.len()
    }

    fn element(&self, index: usize) -> &[u8] {
        self.elements.at(index).map_or(&[], |element| element.name)
    }

    fn elements<'a>(&'a self, first: usize, into: &mut [&'a [u8]]) {
        for (element, place) in self.elements.range(first..first + into.len()).zip(into) {
            *place = element.name;
        }
    }

    fn document_index(&self) -> Option<&DocumentIndex> {
        let create = || StoredIndex(DocumentIndex::new(self.settings.index_bytes.clone()));
        self.elements.list_index(create).map(|it| &it.0)
    }
}

/// The work that one command may do.
pub(crate) fn budget(keyspace: &Keyspace<'_>) -> Budget {
    Budget::for_time(keyspace.settings().script_time_max)
        .within_memory(keyspace.temporary_bytes_max())
}

/// The document under `key`, if there is one.
pub(crate) fn read<'k>(
    keyspace: &'k mut Keyspace<'_>,
    key: Key<'_>,
) -> Result<Option<Document<'k>>, BadArgument> {
    let settings = keyspace.settings();
    Ok(Document::new(keyspace.collection_of_type(key, CollectionType::Json)?, settings)?)
}

/// Applies the change that `decide` computes from the document under `key`. Since `decide` can only
/// read, an error changes nothing.
pub(crate) fn update(
    keyspace: &mut Keyspace<'_>,
    key: Key<'_>,
    decide: impl FnOnce(Option<&Document<'_>>) -> Result<Change, BadArgument>,
) -> Result<(), BadArgument> {
    let (bytes_max, settings) = (keyspace.value_bytes_max(), keyspace.settings());
    let remaining = keyspace.alter_of_type(key, CollectionType::Json, |editor| {
        let change = decide(Document::new(editor.read(), settings)?.as_ref())?;
        if let Change::Put(text) = &change {
            check_size(text, bytes_max)?;
        }
        Ok::<_, BadArgument>(apply_in_place(editor, change, settings))
    })??;
    match remaining {
        Change::Put(text) => {
            let expires = keyspace.inspect(key).and_then(|entry| entry.expires);
            keyspace.put_collection(key, build(keyspace, &text)?, expires);
        }
        Change::Delete => _ = keyspace.remove(key),
        Change::None | Change::Edit(_) => {}
    }
    Ok(())
}

/// A document without a key.
pub(crate) fn build(keyspace: &Keyspace<'_>, text: &Text) -> Result<OwnedCollection, LimitError> {
    check_size(text, keyspace.value_bytes_max())?;
    let fill = |editor: &mut Editor<'_>| overwrite(editor, text, keyspace.settings());
    Ok(keyspace.build_of_type(CollectionType::Json, fill).0)
}

pub(crate) fn check_size(text: &Text, bytes_max: usize) -> Result<(), LimitError> {
    if text.as_bytes().len() > bytes_max { Err(LimitError::TooLarge { bytes_max }) } else { Ok(()) }
}

/// Returns the change if it needs the keyspace, which frees a large document lazily.
fn apply_in_place(editor: &mut Editor<'_>, change: Change, settings: &CommandSettings) -> Change {
    match &change {
        Change::Edit(changes) => changes.apply(&mut ListEditor(editor)),
        Change::Put(text) if !editor.read().is_large() => overwrite(editor, text, settings),
        _ => return change,
    }
    // As in Redis, writing an equal value counts as a change.
    editor.touch();
    Change::None
}

fn overwrite(editor: &mut Editor<'_>, text: &Text, settings: &CommandSettings) {
    let (old_count, mut count) = (editor.read().len(), 0);
    text.for_each_element(&mut |element| {
        if count < old_count {
            editor.replace(count, element);
        } else {
            editor.insert(count, element);
        }
        count += 1;
    });
    if count < old_count {
        editor.cut(count..old_count);
    }
    if text.member_count_max() >= INDEXED_MEMBERS_MIN {
        let document = Document { elements: editor.read(), settings };
        document.document_index().inspect(|index| index.update_names(&document));
    }
}

/// Lets the store report its changes to an index.
#[derive(Debug)]
struct StoredIndex(DocumentIndex);

impl ListIndex for StoredIndex {
    fn replace(&mut self, index: usize) {
        self.0.replace(index, &[]);
    }

    fn insert(&mut self, index: usize) {
        self.0.insert(index, &[]);
    }

    fn cut(&mut self, indices: Range<usize>) {
        self.0.cut(indices);
    }

    fn boxed_clone(&self) -> Box<dyn ListIndex> {
        Box::new(Self(self.0.clone()))
    }
}

struct ListEditor<'a, 'e>(&'a mut Editor<'e>);

impl ListMut for ListEditor<'_, '_> {
    fn replace(&mut self, index: usize, element: &[u8]) {
        self.0.replace(index, element);
    }

    fn insert(&mut self, index: usize, element: &[u8]) {
        self.0.insert(index, element);
    }

    fn cut(&mut self, indices: Range<usize>) {
        self.0.cut(indices);
    }
}
