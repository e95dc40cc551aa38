//! Parses PostgreSQL's advanced regular expressions, and the POSIX extended and basic ones that options can select.

use super::{
    bracket::{self, Set},
    cursor::{Cursor, Escape, bad_escape},
    invalid,
    options::{Flavor, Options},
    too_complex,
    tree::{Kind, Node, NodeId, Preference, Repeat, Traits, Tree},
};
use crate::{
    base::{
        fiber,
        limits::{REGEX_DEPTH_MAX, REGEX_PATTERN_BYTES_MAX},
    },
    error::{Error, Result},
};
use regex_syntax::hir::Look;

/// The largest count in `{m,n}`, as in PostgreSQL.
const COUNT_MAX: u32 = 255;
/// The most ranges of characters for which an automaton is built under Unicode rules. `\w` has about 800.
const UNICODE_RANGES_MAX: usize = 10_000;

pub(super) fn parse(pattern: &str, options: Options) -> Result<Tree> {
    if pattern.len() > REGEX_PATTERN_BYTES_MAX {
        return Err(too_complex());
    }
    let mut cursor = Cursor { rest: pattern, options, groups: 0 };
    prefixes(&mut cursor)?;
    let mut parser = Parser {
        cursor,
        token: Token::Open { captures: false },
        nodes: Vec::new(),
        look_arounds: 0,
        closed_groups: Vec::new(),
    };
    parser.advance()?;
    let root = parser.alternation(0)?;
    let unicode = options.unicode;
    let is_beyond_automata = |node: &Node| match node.kind {
        Kind::BackReference { .. } | Kind::LookAround { .. } => true,
        // An automaton sees one byte on each side of a word's boundary.
        Kind::Assertion(look) => unicode && !matches!(look, Look::Start | Look::End | Look::StartLF | Look::EndLF),
        _ => false,
    };
    let needs_backtracking = parser.nodes.iter().any(is_beyond_automata);
    let mut tree = Tree { nodes: parser.nodes, root, groups: parser.cursor.groups, needs_backtracking, unicode };
    tree.needs_backtracking |= unicode && tree.ranges(root) > UNICODE_RANGES_MAX;
    Ok(tree)
}

/// Reads the director (`***:`, `***=`) and the embedded options that a pattern may start with.
fn prefixes(cursor: &mut Cursor<'_>) -> Result<()> {
    let options = cursor.options;
    if options.flavor == Flavor::Literal && (options.expanded || options.newline_stops || options.newline_anchors) {
        return Err(invalid("invalid argument to regex function"));
    }
    if options.flavor != Flavor::Literal && cursor.rest.len() > 3 && cursor.take("***") {
        cursor.options.flavor = match cursor.next() {
            Some(':') => Flavor::Advanced,
            Some('=') => Flavor::Literal,
            _ => return Err(bad_operand()),
        };
    }
    if cursor.options.flavor == Flavor::Advanced
        && let Some(rest) = cursor.rest.strip_prefix("(?")
        && rest.starts_with(|first: char| first.is_ascii_alphabetic())
    {
        cursor.rest = rest;
        while !cursor.take(")") {
            if !cursor.next().is_some_and(|letter| cursor.options.set(letter)) {
                return Err(invalid("invalid embedded option"));
            }
        }
    }
    cursor.options.expanded &= cursor.options.flavor != Flavor::Literal;
    Ok(())
}

fn bad_operand() -> Error {
    invalid("quantifier operand invalid")
}

fn unbalanced() -> Error {
    invalid("parentheses () not balanced")
}

enum Token {
    Code(u32),
    Set(Set),
    Assertion(Look),
    Quantifier { min: u32, max: Option<u32>, preference: Option<Preference> },
    Open { captures: bool },
    OpenLookAround { is_behind: bool, is_negated: bool },
    BackReference(usize),
    Close,
    Bar,
    End,
}

struct Parser<'a> {
    cursor: Cursor<'a>,
    /// The next token, which the cursor has passed.
    token: Token,
    nodes: Vec<Node>,
    /// How many look-arounds enclose the position. Groups do not capture within one.
    look_arounds: usize,
    /// The indexes that a back reference may name.
    closed_groups: Vec<usize>,
}

/// Tokens.
impl Parser<'_> {
    /// Returns the current token and reads the next one.
    fn advance(&mut self) -> Result<Token> {
        fiber::charge(200);
        let flavor = self.cursor.options.flavor;
        self.cursor.skip_space();
        while flavor == Flavor::Advanced && self.cursor.take("(?#") {
            self.cursor.skip_past(')');
            self.cursor.skip_space();
        }
        let next = match (self.cursor.next(), flavor) {
            (None, _) => Token::End,
            (Some(character), Flavor::Literal) => Token::Code(u32::from(character)),
            (Some('.'), _) => Token::Set(Set::any(self.cursor.options)),
            (Some('['), _) if self.cursor.take("[:<:]]") => Token::Assertion(Look::WordStartAscii),
            (Some('['), _) if self.cursor.take("[:>:]]") => Token::Assertion(Look::WordEndAscii),
            (Some('['), _) => Token::Set(bracket::parse(&mut self.cursor)?),
            (Some(character), Flavor::Basic) => self.basic_token(character)?,
            (Some(character), _) => self.extended_token(character)?,
        };
        Ok(std::mem::replace(&mut self.token, next))
    }

    fn extended_token(&mut self, character: char) -> Result<Token> {
        let advanced = self.cursor.options.flavor == Flavor::Advanced;
        Ok(match character {
            '|' => Token::Bar,
            '^' | '$' => self.anchor(character),
            '*' => self.quantifier(0, None),
            '+' => self.quantifier(1, None),
            '?' => self.quantifier(0, Some(1)),
            '{' => {
                self.cursor.skip_space();
                if self.cursor.at_digit() { self.bound("}")? } else { Token::Code(u32::from('{')) }
            }
            '(' if advanced && self.cursor.take("?") => {
                if self.cursor.take(":") {
                    return Ok(Token::Open { captures: false });
                }
                let is_behind = self.cursor.take("<");
                match self.cursor.next() {
                    Some(sign @ ('=' | '!')) => Token::OpenLookAround { is_behind, is_negated: sign == '!' },
                    _ => return Err(bad_operand()),
                }
            }
            '(' => Token::Open { captures: true },
            ')' => Token::Close,
            '\\' if advanced => match self.cursor.escape()? {
                Escape::Code(code) => Token::Code(code),
                Escape::Class(class) => Token::Set(class),
                Escape::Assertion(look) => Token::Assertion(look),
                Escape::BackReference(group) => Token::BackReference(group),
            },
            '\\' => Token::Code(u32::from(self.cursor.next().ok_or_else(bad_escape)?)),
            other => Token::Code(u32::from(other)),
        })
    }

    /// In the basic syntax `*`, `^` and `$` are special only in some positions.
    fn basic_token(&mut self, character: char) -> Result<Token> {
        let at_start = matches!(self.token, Token::Open { .. });
        let after_anchor = matches!(self.token, Token::Assertion(Look::Start | Look::StartLF));
        Ok(match character {
            '*' if !at_start && !after_anchor => self.quantifier(0, None),
            '^' if at_start => self.anchor('^'),
            '$' => {
                self.cursor.skip_space();
                let at_end = self.cursor.rest.is_empty() || self.cursor.rest.starts_with("\\)");
                if at_end { self.anchor('$') } else { Token::Code(u32::from('$')) }
            }
            '\\' => match self.cursor.next().ok_or_else(bad_escape)? {
                '{' => self.bound("\\}")?,
                '(' => Token::Open { captures: true },
                ')' => Token::Close,
                '<' => Token::Assertion(Look::WordStartAscii),
                '>' => Token::Assertion(Look::WordEndAscii),
                digit @ '1'..='9' => Token::BackReference(digit as usize - '0' as usize),
                other => Token::Code(u32::from(other)),
            },
            other => Token::Code(u32::from(other)),
        })
    }

    fn anchor(&self, character: char) -> Token {
        Token::Assertion(match (character, self.cursor.options.newline_anchors) {
            ('^', false) => Look::Start,
            ('^', true) => Look::StartLF,
            (_, false) => Look::End,
            (_, true) => Look::EndLF,
        })
    }

    fn preference(&mut self) -> Preference {
        let lazy = self.cursor.options.flavor == Flavor::Advanced && self.cursor.take("?");
        if lazy { Preference::Shortest } else { Preference::Longest }
    }

    fn quantifier(&mut self, min: u32, max: Option<u32>) -> Token {
        Token::Quantifier { min, max, preference: Some(self.preference()) }
    }

    /// `{m}`, `{m,}` or `{m,n}`. The first form leaves the preference to its operand.
    fn bound(&mut self, end: &str) -> Result<Token> {
        let min = self.count().unwrap_or(0);
        let is_range = self.cursor.take(",");
        let max = if is_range { self.count() } else { Some(min) };
        if self.cursor.rest.is_empty() {
            return Err(invalid("braces {} not balanced"));
        }
        if !self.cursor.take(end) || min > COUNT_MAX || max.is_some_and(|max| !(min..=COUNT_MAX).contains(&max)) {
            return Err(invalid("invalid repetition count(s)"));
        }
        let preference = self.preference();
        Ok(Token::Quantifier { min, max, preference: is_range.then_some(preference) })
    }

    fn count(&mut self) -> Option<u32> {
        let mut count = None;
        self.cursor.skip_space();
        while self.cursor.at_digit() {
            let digit = self.cursor.next()?.to_digit(10)?;
            count = Some(count.unwrap_or(0_u32).saturating_mul(10).saturating_add(digit));
            self.cursor.skip_space();
        }
        count
    }
}

/// The grammar.
impl Parser<'_> {
    fn add(&mut self, kind: Kind, traits: Traits) -> NodeId {
        self.nodes.push(Node { kind, traits });
        self.nodes.len() - 1
    }

    fn combined(&self, first: Traits, parts: &[NodeId]) -> Traits {
        parts.iter().fold(first, |traits, &part| traits.then(self.nodes[part].traits))
    }

    fn sequence(&mut self, parts: Vec<NodeId>) -> NodeId {
        if let [only] = parts[..] {
            return only;
        }
        let traits = self.combined(Traits::default(), &parts);
        self.add(Kind::Sequence(parts), traits)
    }

    fn alternation(&mut self, depth: usize) -> Result<NodeId> {
        if depth > REGEX_DEPTH_MAX {
            return Err(too_complex());
        }
        let mut branches = vec![self.branch(depth)?];
        while matches!(self.token, Token::Bar) {
            self.advance()?;
            branches.push(self.branch(depth)?);
        }
        if let [only] = branches[..] {
            return Ok(only);
        }
        let traits = self.combined(Traits::preferring(Some(Preference::Longest)), &branches);
        Ok(self.add(Kind::Alternation(branches), traits))
    }

    /// As in PostgreSQL, a run of atoms without groups or conflicting preferences claims its share of a match as one part.
    fn branch(&mut self, depth: usize) -> Result<NodeId> {
        let (mut parts, mut run, mut run_traits) = (Vec::new(), Vec::new(), Traits::default());
        while !(matches!(self.token, Token::Bar | Token::End) || depth > 0 && matches!(self.token, Token::Close)) {
            let Some(atom) = self.quantified(depth)? else { continue };
            run_traits = run_traits.then(self.nodes[atom].traits);
            if !run_traits.mixed && !run_traits.captures {
                run.push(atom);
                continue;
            }
            if !run.is_empty() {
                parts.push(self.sequence(std::mem::take(&mut run)));
            }
            parts.push(atom);
            run_traits = Traits::default();
        }
        if !run.is_empty() {
            parts.push(self.sequence(run));
        }
        Ok(self.sequence(parts))
    }

    /// An atom with its quantifier; `None` if that is `{0}`.
    fn quantified(&mut self, depth: usize) -> Result<Option<NodeId>> {
        let index = self.cursor.groups;
        let captures = matches!(self.token, Token::Open { captures: true }) && self.look_arounds == 0;
        self.cursor.groups += usize::from(captures);
        let body = match self.advance()? {
            Token::Assertion(look) => return Ok(Some(self.add(Kind::Assertion(look), Traits::default()))),
            Token::Code(code) => self.code(code),
            Token::Set(set) => self.add(Kind::Set(set), Traits::default()),
            Token::Open { .. } => self.group(captures.then_some(index), depth)?,
            Token::OpenLookAround { is_behind, is_negated } => {
                self.look_arounds += 1;
                let body = self.group(None, depth)?;
                self.look_arounds -= 1;
                return Ok(Some(self.add(Kind::LookAround { body, is_behind, is_negated }, Traits::default())));
            }
            Token::BackReference(number) => self.back_reference(number)?,
            Token::Close if self.cursor.options.flavor == Flavor::Extended => self.code(u32::from(')')),
            Token::Close => return Err(unbalanced()),
            Token::Quantifier { .. } | Token::Bar | Token::End => return Err(bad_operand()),
        };
        let Token::Quantifier { min, max, preference } = self.token else { return Ok(Some(body)) };
        self.advance()?;
        let traits = self.combined(Traits::preferring(preference), &[body]);
        Ok((max != Some(0)).then(|| self.add(Kind::Repeat(Repeat { body, min, max }), traits)))
    }

    fn group(&mut self, index: Option<usize>, depth: usize) -> Result<NodeId> {
        let body = fiber::recurse(|| self.alternation(depth + 1))?;
        if !matches!(self.advance()?, Token::Close) {
            return Err(unbalanced());
        }
        self.closed_groups.extend(index);
        let traits = Traits { captures: true, ..self.nodes[body].traits };
        Ok(index.map_or(body, |index| self.add(Kind::Group { index, body }, traits)))
    }

    fn back_reference(&mut self, number: usize) -> Result<NodeId> {
        fiber::charge(self.closed_groups.len());
        let index = number.checked_sub(1).filter(|index| self.look_arounds == 0 && self.closed_groups.contains(index));
        let index = index.ok_or_else(|| invalid("invalid backreference number"))?;
        Ok(self.add(Kind::BackReference { index, ignores_case: self.cursor.options.ignore_case }, Traits::default()))
    }

    fn code(&mut self, code: u32) -> NodeId {
        let options = self.cursor.options;
        let may_have_case = |it: char| it.is_ascii_alphabetic() || options.unicode && !it.is_ascii();
        let kind = match char::from_u32(code) {
            Some(character) if !(options.ignore_case && may_have_case(character)) => Kind::Character(character),
            _ => Kind::Set(Set::single(code, options)),
        };
        self.add(kind, Traits::default())
    }
}
