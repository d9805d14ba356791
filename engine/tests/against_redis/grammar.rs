//! Random texts by rules.

use crate::draw::Random;

/// Each rule is a name and its forms, in which `<name>` stands for any form of that rule and `~`
/// for a line end. The first three forms of each lead to an end.
pub(crate) struct Grammar(Vec<(String, Vec<String>)>);

impl Grammar {
    pub(crate) fn new(rules: &str) -> Self {
        let rule = |line: &str| {
            let (name, forms) = line.split_once(": ")?;
            Some((name.to_owned(), forms.split(" | ").map(|it| it.replace('~', "\n")).collect()))
        };
        Self(rules.replace("\n    |", " |").lines().filter_map(rule).collect())
    }

    pub(crate) fn draw(&self, rule: &str, random: &mut Random) -> String {
        self.expand(rule, 0, random)
    }

    fn expand(&self, rule: &str, depth: usize, random: &mut Random) -> String {
        let (_, forms) = self.0.iter().find(|(name, _)| name == rule).expect(rule);
        let among = if depth > 6 { forms.len().min(3) } else { forms.len() };
        let mut pieces = forms[random.below(among)].split('<');
        let mut text = pieces.next().unwrap_or_default().to_owned();
        for (inner, rest) in pieces.filter_map(|piece| piece.split_once('>')) {
            text += &(self.expand(inner, depth + 1, random) + rest);
        }
        text
    }
}
