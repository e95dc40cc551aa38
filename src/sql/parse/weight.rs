//! The memory that it takes to parse, plan and run a text, estimated from its lexemes.

use super::{
    lists::Lists,
    scan::{Kind, Lexeme, Scanner},
};

/// For each byte of the statement that runs, beside the script's copy: its own, and the row.
const OF_A_STATEMENT_BYTE: usize = 2;
/// For each byte of a token that stays: a literal is in the tree, and in its token or the plan.
const OF_A_KEPT_BYTE: usize = 2;
/// For each token that stays: itself, and its share of the tree and the plan.
const OF_A_TOKEN: usize = 400;
/// For each query, besides its tokens: `sqlparser`'s nodes for one are large.
const OF_A_QUERY: usize = 14_000;
/// For each token of a list member that is deferred: its share of the plan. While the statement runs there are two of that.
const OF_A_DEFERRED_TOKEN: usize = 24;
/// Shorter texts have nothing that is deferred, or next to nothing.
const DEFERRING_TEXT_BYTES: usize = 64 << 10;

/// What one statement needs.
#[derive(Default)]
struct Weight {
    lists: Lists,
    /// For each token that stays, the bytes of text and the queries up to it.
    totals: Vec<(usize, usize)>,
    bytes: usize,
    tokens: usize,
    /// The most that tokens and trees have taken at once.
    peak: usize,
}

impl Weight {
    /// `false` if the parser stops here.
    fn add(&mut self, lexeme: &Lexeme<'_>) -> bool {
        let Ok(chunk) = self.lists.step(lexeme) else { return false };
        if let Some(chunk) = chunk {
            self.totals.truncate(chunk.first);
        }
        let begins_query = lexeme.kind == Kind::Word
            && ["select", "values", "table"].iter().any(|word| lexeme.text.eq_ignore_ascii_case(word));
        let (bytes, queries) = self.totals.last().copied().unwrap_or_default();
        let (bytes, queries) = (bytes + lexeme.text.len(), queries + usize::from(begins_query));
        self.totals.resize(self.lists.kept(), (bytes, queries));
        self.peak = self.peak.max(bytes * OF_A_KEPT_BYTE + queries * OF_A_QUERY + self.lists.kept() * OF_A_TOKEN);
        self.bytes += lexeme.text.len();
        self.tokens += 1;
        true
    }

    /// With so many copies of the plan.
    fn total(&self, plans: usize) -> usize {
        let deferred = self.tokens.saturating_sub(self.lists.kept());
        self.peak + self.bytes * OF_A_STATEMENT_BYTE + deferred * plans * OF_A_DEFERRED_TOKEN
    }
}

/// About how many bytes of memory a text needs until it has run, its statements one at a time. Counting ends above `bytes_max`.
pub fn memory_bytes(text: &str, bytes_max: usize) -> usize {
    weigh(text, 2, bytes_max)
}

fn weigh(text: &str, plans: usize, bytes_max: usize) -> usize {
    let mut scanner = Scanner::new(text, 0..text.len());
    let (mut weight, mut heaviest) = (Weight::default(), 0);
    while let Ok(Some(lexeme)) = scanner.next() {
        if lexeme.text == ";" {
            heaviest = heaviest.max(std::mem::take(&mut weight).total(plans));
        } else if !weight.add(&lexeme) || weight.peak > bytes_max {
            break;
        }
    }
    text.len() + heaviest.max(weight.total(plans))
}

/// No longer text can be run with so much memory, whatever it says.
pub fn text_bytes_max(memory_bytes: usize) -> usize {
    memory_bytes / (1 + OF_A_STATEMENT_BYTE)
}

/// About how many bytes a text takes for as long as it is prepared: its tree and its plan, which have something for every word.
/// A text of ORs needs two hundred times its length.
pub fn kept_bytes(text: &str) -> usize {
    const OF_A_WORD: usize = 300;
    let (mut words, mut quote, mut in_word) = (0, None, false);
    for byte in text.bytes() {
        if quote.is_some() {
            quote = quote.filter(|&open| open != byte);
            continue;
        }
        let is_word = byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.') || !byte.is_ascii();
        words += usize::from(is_word && !in_word);
        in_word = is_word;
        quote = matches!(byte, b'\'' | b'"').then_some(byte);
    }
    let by_words = words * OF_A_WORD + text.len();
    if text.len() < DEFERRING_TEXT_BYTES { by_words } else { by_words.min(weigh(text, 1, by_words)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_kept_weighs_by_its_words() {
        let words = |text: &str| (kept_bytes(text) - text.len()) / 300;
        assert_eq!(words("SELECT a.b, 'x, y; z' FROM \"my t\" WHERE é>=1.5"), 6);
        assert_eq!(words(""), 0);
    }

    #[test]
    fn long_lists_and_scripts_weigh_less_than_their_trees() {
        let memory_bytes = |text: &str| memory_bytes(text, usize::MAX);
        let members = ", 1".repeat(100_000);
        assert!(memory_bytes(&format!("SELECT 1 IN (1{members})")) < 24 << 20);
        assert!(memory_bytes(&format!("SELECT coalesce(1{members})")) > 64 << 20);
        assert!(memory_bytes(&"SELECT 1;".repeat(100_000)) < 2 << 20);
    }
}
