//! Generates random text from a grammar.

use crate::generate::Random;

/// Each rule is a name and its alternatives, in which `<name>` expands that rule and `~` is a
/// newline. The first three alternatives of each rule must terminate.
pub(crate) struct Grammar(Vec<(String, Vec<String>)>);

impl Grammar {
    pub(crate) fn new(rules: &str) -> Self {
        let rule = |line: &str| {
            let (name, alternatives) = line.split_once(": ")?;
            Some((
                name.to_owned(),
                alternatives.split(" | ").map(|it| it.replace('~', "\n")).collect(),
            ))
        };
        Self(rules.replace("\n    |", " |").lines().filter_map(rule).collect())
    }

    pub(crate) fn generate(&self, rule: &str, random: &mut Random) -> String {
        self.expand(rule, 0, random)
    }

    fn expand(&self, rule: &str, depth: usize, random: &mut Random) -> String {
        let (_, alternatives) = self.0.iter().find(|(name, _)| name == rule).expect(rule);
        let among = if depth > 6 { alternatives.len().min(3) } else { alternatives.len() };
        let mut parts = alternatives[random.below(among)].split('<');
        let mut text = parts.next().unwrap_or_default().to_owned();
        for (inner, rest) in parts.filter_map(|part| part.split_once('>')) {
            text += &(self.expand(inner, depth + 1, random) + rest);
        }
        text
    }
}
