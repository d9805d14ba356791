//! What a backup holds besides keys and functions. A reader skips kinds that it does not know.

use std::collections::BTreeMap;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SectionKind {
    Users = 1,
    Settings = 2,
    Recording = 3,
    Origin = 4,
}

#[derive(Default)]
pub(super) struct Sections(BTreeMap<u8, Vec<u8>>);

impl Sections {
    pub(super) fn insert(&mut self, kind: SectionKind, bytes: Vec<u8>) {
        self.0.insert(kind as u8, bytes);
    }

    pub(super) fn get(&self, kind: SectionKind) -> Option<&[u8]> {
        self.0.get(&(kind as u8)).map(Vec::as_slice)
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![self.0.len() as u8];
        for (kind, section) in &self.0 {
            bytes.push(*kind);
            bytes.extend((section.len() as u64).to_le_bytes());
            bytes.extend(section);
        }
        bytes
    }

    /// Takes the sections off the front of `bytes`; `None` if they are malformed.
    pub(super) fn take(bytes: &mut &[u8]) -> Option<Self> {
        let sections = (0..*bytes.split_off_first()?).map(|_| {
            let kind = *bytes.split_off_first()?;
            let length = u64::from_le_bytes(bytes.split_off(..8)?.try_into().ok()?);
            Some((kind, bytes.split_off(..length as usize)?.to_vec()))
        });
        sections.collect::<Option<_>>().map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_section_of_a_later_version_is_skipped() {
        let mut sections = Sections([(200, b"later".to_vec())].into());
        sections.insert(SectionKind::Users, b"anna".to_vec());
        let bytes = [&sections.encode()[..], b"rest"].concat();
        let mut rest = &bytes[..];
        let sections = Sections::take(&mut rest).unwrap();
        assert_eq!((sections.get(SectionKind::Users), rest), (Some(&b"anna"[..]), &b"rest"[..]));
        assert_eq!(sections.get(SectionKind::Settings), None);
    }
}
