//! Adapts locking clauses to `sqlparser`, which knows neither FOR NO KEY UPDATE and FOR KEY SHARE nor several names after OF.
//!
//! Each name gets a clause of its own, and the weaker modes become a marker that stands first in the name after OF.

use super::{markers::WEAKER_LOCK, tokens::text};
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// The tokens with their locking clauses adapted, and without FOR READ ONLY.
pub(super) fn adapt(tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    if !(0..tokens.len()).any(|at| clause(&tokens, at).is_some()) {
        return tokens;
    }
    let (mut output, mut at) = (Vec::with_capacity(tokens.len()), 0);
    while let Some(token) = tokens.get(at) {
        match clause(&tokens, at) {
            Some(clause) => at = clause.write(&tokens, &mut output),
            None => {
                output.push(token.clone());
                at += 1;
            }
        }
    }
    output
}

/// A clause that needs adapting, by the positions of its tokens.
struct Clause {
    start: usize,
    /// Of UPDATE or SHARE; `None` in FOR READ ONLY.
    verb: Option<usize>,
    is_weaker: bool,
    names: Vec<usize>,
    /// NOWAIT or SKIP LOCKED, at its end.
    wait: std::ops::Range<usize>,
}

fn clause(tokens: &[TokenWithSpan], start: usize) -> Option<Clause> {
    let word = |at: usize| tokens.get(at).map_or("", text);
    // The FOR of DECLARE, CREATE POLICY and the like is not followed by these words.
    let (verb, is_weaker) = match (word(start), word(start + 1)) {
        ("for", "update" | "share") => (start + 1, false),
        ("for", "key") if word(start + 2) == "share" => (start + 2, true),
        ("for", "no") if (word(start + 2), word(start + 3)) == ("key", "update") => (start + 3, true),
        ("for", "read") if word(start + 2) == "only" => {
            return Some(Clause { start, verb: None, is_weaker: false, names: Vec::new(), wait: start + 3..start + 3 });
        }
        _ => return None,
    };
    let is_name = |at: usize| matches!(tokens.get(at).map(|it| &it.token), Some(Token::Word(_))) && word(at + 1) != ".";
    let (mut names, mut end) = (Vec::new(), verb + 1);
    while word(end) == if names.is_empty() { "of" } else { "," } && is_name(end + 1) {
        names.push(end + 1);
        end += 2;
    }
    let wait = match (word(end), word(end + 1)) {
        ("nowait", _) => end..end + 1,
        ("skip", "locked") => end..end + 2,
        _ => end..end,
    };
    (is_weaker || names.len() > 1).then_some(Clause { start, verb: Some(verb), is_weaker, names, wait })
}

impl Clause {
    /// Gives the position after it.
    fn write(&self, tokens: &[TokenWithSpan], output: &mut Vec<TokenWithSpan>) -> usize {
        let Some(verb) = self.verb else { return self.wait.end };
        let made = |token: Token| TokenWithSpan::new(token, tokens[verb].span);
        let names = self.names.iter().map(|at| Some(&tokens[*at]));
        for name in names.chain(self.names.is_empty().then_some(None)) {
            output.extend([tokens[self.start].clone(), tokens[verb].clone(), made(Token::make_keyword("of"))]);
            if self.is_weaker {
                output.push(made(Token::make_word(WEAKER_LOCK, Some('"'))));
                output.extend(name.map(|_| made(Token::Period)));
            }
            output.extend(name.cloned());
            output.extend_from_slice(&tokens[self.wait.clone()]);
        }
        self.wait.end
    }
}
