//! A cache node's copy of all function libraries and loaded scripts, which outlasts the loss of
//! their slots. Nodes that merge each other's copies converge. No I/O.

use std::collections::BTreeMap;

use piccolo_command::script::cache::ScriptSha;
use piccolo_schema::shard_message::code::{CodeMessage, Libraries, Scripts};

/// Beyond this size, the scripts with the highest names are kept only in their slots.
const SCRIPT_BYTES_MAX: usize = 16 << 20;
/// The bytes charged for each script in addition to its text.
const OVERHEAD_BYTES: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct CodeCopy {
    pub(crate) libraries: Libraries,
    /// See [`Scripts::generation`].
    generation: u64,
    scripts: BTreeMap<ScriptSha, Vec<u8>>,
    script_bytes: usize,
    /// The XOR of the scripts' fingerprints.
    fingerprint: u64,
}

impl CodeCopy {
    /// The request for what another node has, and this one lacks.
    pub(crate) fn fetch_request(&self) -> CodeMessage {
        CodeMessage::Fetch(self.libraries.revision, self.scripts_digest())
    }

    /// Handles a request or an answer, and returns the answer to a request.
    pub(crate) fn handle(&mut self, message: CodeMessage) -> CodeMessage {
        match message {
            CodeMessage::Fetch(revision, digest) => {
                let libraries =
                    (self.libraries.revision > revision).then(|| self.libraries.clone());
                let scripts = (self.scripts_digest() != digest).then(|| Scripts {
                    generation: self.generation,
                    texts: self.scripts.values().cloned().collect(),
                });
                return CodeMessage::Copy(libraries, scripts);
            }
            CodeMessage::FindScript(name) => {
                if let Some(text) = self.scripts.get(&ScriptSha(name)) {
                    return CodeMessage::Script(text.clone());
                }
            }
            CodeMessage::Copy(libraries, scripts) => self.merge(libraries, scripts),
            CodeMessage::Script(text) => self.add_script(text),
            CodeMessage::FlushScripts(time) => self.flush_scripts(time.0.max(self.generation + 1)),
        }
        CodeMessage::Copy(None, None)
    }

    fn merge(&mut self, libraries: Option<Libraries>, scripts: Option<Scripts>) {
        if let Some(newer) = libraries.filter(|it| it.revision > self.libraries.revision) {
            self.libraries = newer;
        }
        if let Some(scripts) = scripts.filter(|it| it.generation >= self.generation) {
            if scripts.generation > self.generation {
                self.flush_scripts(scripts.generation);
            }
            scripts.texts.into_iter().for_each(|text| self.add_script(text));
        }
    }

    fn scripts_digest(&self) -> u64 {
        self.generation ^ self.fingerprint
    }

    fn flush_scripts(&mut self, generation: u64) {
        *self =
            Self { libraries: std::mem::take(&mut self.libraries), generation, ..Self::default() };
    }

    fn add_script(&mut self, text: Vec<u8>) {
        let (name, bytes) = (ScriptSha::of(&text), text.len() + OVERHEAD_BYTES);
        if bytes <= SCRIPT_BYTES_MAX && self.scripts.insert(name, text).is_none() {
            self.script_bytes += bytes;
            self.fingerprint ^= fingerprint_of(&name);
        }
        // All nodes must drop the same scripts, or they would keep exchanging them.
        while self.script_bytes > SCRIPT_BYTES_MAX
            && let Some((name, text)) = self.scripts.pop_last()
        {
            self.script_bytes -= text.len() + OVERHEAD_BYTES;
            self.fingerprint ^= fingerprint_of(&name);
        }
    }
}

/// The last 64 bits of the SHA-1.
fn fingerprint_of(name: &ScriptSha) -> u64 {
    let digits = name.0.iter().filter_map(|it| char::from(*it).to_digit(16));
    digits.fold(0, |bits, digit| bits << 4 | u64::from(digit))
}

#[cfg(test)]
mod tests {
    use piccolo_schema::ids::{Era, Version};
    use piccolo_schema::time::UnixMillis;

    use super::*;

    fn exchange(one: &mut CodeCopy, other: &mut CodeCopy) {
        one.handle(other.handle(one.fetch_request()));
        other.handle(one.handle(other.fetch_request()));
    }

    #[test]
    fn a_node_that_missed_a_flush_brings_no_script_back() {
        let [mut flushed, mut absent] = <[CodeCopy; 2]>::default();
        absent.handle(CodeMessage::Script(b"old".into()));
        flushed.handle(CodeMessage::FlushScripts(UnixMillis(0)));
        flushed.handle(CodeMessage::Script(b"new".into()));
        exchange(&mut flushed, &mut absent);
        assert!(flushed.scripts.values().eq([b"new"]) && absent.scripts == flushed.scripts);
    }

    #[test]
    fn delayed_libraries_do_not_replace_later_ones() {
        let mut copy = CodeCopy::default();
        for version in [2, 1] {
            let libraries =
                Libraries { revision: (Era(version), Version::ZERO), version, records: Vec::new() };
            copy.handle(CodeMessage::Copy(Some(libraries), None));
        }
        assert_eq!(copy.libraries.version, 2);
    }

    #[test]
    fn full_copies_converge() {
        let [mut one, mut other] = <[CodeCopy; 2]>::default();
        one.handle(CodeMessage::Script(vec![1; SCRIPT_BYTES_MAX / 2]));
        other.handle(CodeMessage::Script(vec![2; SCRIPT_BYTES_MAX / 2]));
        exchange(&mut one, &mut other);
        assert_eq!((one.scripts.len(), one.fetch_request()), (1, other.fetch_request()));
    }
}
