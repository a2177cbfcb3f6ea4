//! Finds the known word that a mistyped one is most similar to.

/// Words that other programs use for one of ours.
const SYNONYMS: [(&str, &str); 3] = [("per", "window"), ("interval", "window"), ("limit", "max")];

/// Longest word that is compared, characters.
const LONGEST: usize = 64;

/// The candidate that is most similar to a word, if one is similar enough. Case, `-` and `_` are ignored.
pub fn suggest<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let folded: Vec<char> = fold(word).take(LONGEST + 1).collect();
    if folded.len() > LONGEST {
        return None;
    }
    let synonym = SYNONYMS.iter().find(|(theirs, _)| *theirs == word);
    let (mut best, mut ours, mut other) = (None::<(usize, &str)>, None, Vec::new());
    for candidate in candidates.into_iter().filter(|c| c.len() <= LONGEST) {
        other.clear();
        other.extend(fold(candidate));
        let most = (candidate.len() / 3).clamp(1, 3);
        let edits = (0..=most)
            .take_while(|edits| best.is_none_or(|(least, _)| *edits < least))
            .find(|edits| is_within(&folded, &other, *edits));
        best = edits.map(|edits| (edits, candidate)).or(best);
        if synonym.is_some_and(|(_, known)| *known == candidate) {
            ours = Some(candidate);
        }
    }
    best.map(|(_, candidate)| candidate).or(ours)
}

fn fold(word: &str) -> impl Iterator<Item = char> {
    let letters = word.chars().filter(|c| !matches!(c, '-' | '_' | ' '));
    letters.flat_map(char::to_lowercase)
}

/// Whether so many insertions, deletions, substitutions and swaps of neighbours turn one word into the other. With at
/// most three of them this takes a few passes over the words, where a table of distances takes one for each letter.
fn is_within(a: &[char], b: &[char], edits: usize) -> bool {
    if a.len().abs_diff(b.len()) > edits {
        return false;
    }
    let same = a.iter().zip(b).take_while(|(x, y)| x == y).count();
    let (a, b) = (a.split_at(same).1, b.split_at(same).1);
    let ([x, a_rest @ ..], [y, b_rest @ ..]) = (a, b) else {
        return true;
    };
    let Some(left) = edits.checked_sub(1) else {
        return false;
    };
    let swapped = || match (a_rest, b_rest) {
        ([next_x, a @ ..], [next_y, b @ ..]) => next_x == y && next_y == x && is_within(a, b, left),
        _ => false,
    };
    is_within(a_rest, b_rest, left)
        || is_within(a_rest, b, left)
        || is_within(a, b_rest, left)
        || swapped()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_known_word_is_suggested_and_nothing_far() {
        let known = ["listeners", "servers", "policies", "require", "deny_if"];
        for (typed, meant) in [
            ("listener", Some("listeners")),
            ("Servers", Some("servers")),
            ("polices", Some("policies")),
            ("requrie", Some("require")),
            ("denyIf", Some("deny_if")),
            ("deny-if", Some("deny_if")),
            ("approvals", None),
            ("", None),
        ] {
            assert_eq!(suggest(typed, known), meant, "{typed}");
        }
    }
}
