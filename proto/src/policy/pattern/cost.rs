//! What the classes of a pattern will cost, known before their tables are built: two bytes of `\w` become 6 KB.

use regex_syntax::ast::{self, Ast, ClassPerl, ClassPerlKind, ClassSetItem, Flag, Flags, Visitor};

/// The table of `\w` or of a class such as `\pL`, bytes.
const TABLE_BYTES: usize = 8 << 10;
/// Ignoring case visits every character of a class. This many take as long as one byte of an automaton, and count so.
const FOLDED_PER_BYTE: usize = 4;
const CHARACTERS: usize = char::MAX as usize;
/// About as many characters as `\w` and `\pL` have.
const LETTERS: usize = 150_000;

/// Bytes.
pub(super) fn of_classes(ast: &Ast) -> usize {
    ast::visit(ast, Cost::default()).unwrap_or(usize::MAX)
}

#[derive(Default)]
struct Cost {
    bytes: usize,
    /// From its first `(?i)` on a pattern counts as ignoring case.
    folds: bool,
}

impl Cost {
    fn flags(&mut self, flags: Option<&Flags>) {
        self.folds |= flags.and_then(|f| f.flag_state(Flag::CaseInsensitive)) == Some(true);
    }

    fn perl(&mut self, class: &ClassPerl) {
        self.bytes += match class.kind {
            ClassPerlKind::Word => TABLE_BYTES,
            ClassPerlKind::Digit | ClassPerlKind::Space => TABLE_BYTES / 16,
        };
    }

    fn fold(&mut self, characters: usize) {
        self.bytes += usize::from(self.folds) * characters / FOLDED_PER_BYTE;
    }
}

impl Visitor for Cost {
    type Output = usize;
    type Err = ();

    fn finish(self) -> Result<usize, ()> {
        Ok(self.bytes)
    }

    fn visit_pre(&mut self, ast: &Ast) -> Result<(), ()> {
        match ast {
            Ast::Flags(set) => self.flags(Some(&set.flags)),
            Ast::Group(group) => self.flags(group.flags()),
            Ast::ClassPerl(class) => self.perl(class),
            Ast::ClassUnicode(_) => {
                self.bytes += TABLE_BYTES;
                self.fold(LETTERS);
            }
            Ast::Empty(_)
            | Ast::Literal(_)
            | Ast::Dot(_)
            | Ast::Assertion(_)
            | Ast::ClassBracketed(_)
            | Ast::Repetition(_)
            | Ast::Alternation(_)
            | Ast::Concat(_) => {}
        }
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), ()> {
        let (negated, characters) = match item {
            ClassSetItem::Perl(class) => {
                self.perl(class);
                let is_word = class.kind == ClassPerlKind::Word;
                (class.negated, if is_word { LETTERS } else { 0 })
            }
            ClassSetItem::Unicode(class) => {
                self.bytes += TABLE_BYTES;
                (class.is_negated(), LETTERS)
            }
            ClassSetItem::Range(range) => {
                let (first, last) = (range.start.c as usize, range.end.c as usize);
                (false, last.saturating_sub(first))
            }
            ClassSetItem::Ascii(class) => (class.negated, 0),
            ClassSetItem::Bracketed(class) => (class.negated, 0),
            ClassSetItem::Empty(_) | ClassSetItem::Literal(_) | ClassSetItem::Union(_) => {
                (false, 0)
            }
        };
        self.fold(if negated { CHARACTERS } else { characters });
        Ok(())
    }
}
