//! Cuts lines of input into statements and backslash commands.
//!
//! A semicolon ends a statement unless it is in quotes, a comment, parentheses or `BEGIN ATOMIC … END`.
//! Nothing else of the grammar matters here.

/// One thing to run.
#[derive(Debug, PartialEq)]
pub enum Item {
    /// A statement, and the number of its first line.
    Statement(String, u64),
    /// A backslash command, without the backslash. It extends to the end of its line.
    Command(String),
    /// An unfinished statement, which the command that follows works on.
    Buffer(String),
}

/// The commands that end a statement in place of a semicolon.
const BUFFER_COMMANDS: [&str; 7] = ["g", "gx", "watch", "e", "edit", "r", "reset"];

#[derive(Default, PartialEq)]
enum State {
    #[default]
    Plain,
    Quoted {
        quote: u8,
        /// In an `E'…'` string, a backslash escapes the next character.
        has_escapes: bool,
    },
    /// In a dollar-quoted string that ends with this delimiter.
    Dollar(String),
    /// In so many nested block comments.
    Comment(usize),
}

/// The position relative to a routine's `BEGIN ATOMIC … END`.
#[derive(Clone, Copy, Default)]
enum Body {
    #[default]
    Outside,
    AfterBegin,
    /// Only here does END close the body.
    BetweenStatements,
    InStatement,
}

/// Holds the unfinished statement between lines.
#[derive(Default)]
pub struct Splitter {
    /// The statement so far, without the white space and comments before it.
    pending: String,
    first_line: u64,
    state: State,
    parentheses: usize,
    body: Body,
}

impl Splitter {
    /// Whether `text` ends with a complete statement or command.
    pub fn is_complete(text: &str) -> bool {
        let mut splitter = Splitter::default();
        text.split_inclusive('\n').for_each(|line| drop(splitter.feed(line, 0)));
        splitter.pending.is_empty() && splitter.state == State::Plain
    }

    pub fn pending_bytes(&self) -> usize {
        self.pending.len()
    }

    /// Takes a line with its line end, and returns what it completes.
    pub fn feed(&mut self, line: &str, number: u64) -> Vec<Item> {
        let (mut items, mut rest) = (Vec::new(), line);
        while !rest.is_empty() {
            let was_plain = self.state == State::Plain;
            if was_plain && let Some(command) = rest.strip_prefix('\\') {
                let name = command.split(|character: char| character.is_whitespace() || character == ';').next();
                if name.is_some_and(|name| BUFFER_COMMANDS.contains(&name))
                    && let Some(Item::Statement(text, _)) = self.take()
                {
                    items.push(Item::Buffer(text));
                }
                items.push(Item::Command(command.trim().into()));
                break;
            }
            let is_in_body = matches!(self.body, Body::BetweenStatements | Body::InStatement);
            if was_plain && self.parentheses == 0 && !is_in_body && rest.starts_with(';') {
                items.extend(self.take());
                rest = &rest[1..];
                continue;
            }
            let is_comment =
                matches!(self.state, State::Comment(_)) || rest.starts_with("--") || rest.starts_with("/*");
            let (token, after) = rest.split_at(self.advance(rest));
            if self.pending.is_empty() {
                self.first_line = number;
            }
            if !self.pending.is_empty() || !(is_comment || token.trim_ascii().is_empty()) {
                self.pending.push_str(token);
            }
            if was_plain && !is_comment && !token.trim_ascii().is_empty() {
                self.body = self.body_after(token);
            }
            rest = after;
        }
        items
    }

    /// Ends the input: the last statement needs no semicolon.
    pub fn finish(&mut self) -> Option<Item> {
        if self.pending.is_empty() && matches!(self.state, State::Comment(_)) {
            // The rest of the script has been swallowed; let the node report the open comment.
            self.pending.push_str("/*");
        }
        self.take()
    }

    fn body_after(&self, token: &str) -> Body {
        let is = |word: &str| token.eq_ignore_ascii_case(word);
        let creates = || self.pending.get(.."create".len()).is_some_and(|first| first.eq_ignore_ascii_case("create"));
        match self.body {
            Body::BetweenStatements if is("end") => Body::Outside,
            Body::BetweenStatements | Body::InStatement if is(";") => Body::BetweenStatements,
            Body::BetweenStatements | Body::InStatement => Body::InStatement,
            Body::AfterBegin if is("atomic") => Body::BetweenStatements,
            _ if is("begin") && self.parentheses == 0 && creates() => Body::AfterBegin,
            _ => Body::Outside,
        }
    }

    fn take(&mut self) -> Option<Item> {
        let Splitter { mut pending, first_line, .. } = std::mem::take(self);
        pending.truncate(pending.trim_ascii_end().len());
        (!pending.is_empty()).then_some(Item::Statement(pending, first_line))
    }

    /// Changes the state for the token at the start of `rest`, and returns its length.
    fn advance(&mut self, rest: &str) -> usize {
        let width = |text: &str| text.chars().next().map_or(0, char::len_utf8);
        let (state, length) = match (&self.state, rest.as_bytes()) {
            (State::Plain, _) => return self.advance_plain(rest),
            (State::Quoted { has_escapes: true, .. }, [b'\\', ..]) => return 1 + width(&rest[1..]),
            (State::Quoted { quote, .. }, [a, b, ..]) if a == quote && b == quote => return 2,
            (State::Quoted { quote, .. }, [a, ..]) if a == quote => (State::Plain, 1),
            (State::Dollar(end), _) if rest.starts_with(end) => (State::Plain, end.len()),
            (State::Comment(depth), [b'/', b'*', ..]) => (State::Comment(depth + 1), 2),
            (State::Comment(1), [b'*', b'/', ..]) => (State::Plain, 2),
            (State::Comment(depth), [b'*', b'/', ..]) => (State::Comment(depth - 1), 2),
            _ => return width(rest),
        };
        self.state = state;
        length
    }

    fn advance_plain(&mut self, rest: &str) -> usize {
        let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii();
        let (state, length) = match rest.as_bytes() {
            [b'-', b'-', ..] => return rest.find(['\r', '\n']).unwrap_or(rest.len()),
            [b'/', b'*', ..] => (State::Comment(1), 2),
            [b'e' | b'E', b'\'', ..] => (State::Quoted { quote: b'\'', has_escapes: true }, 2),
            [quote @ (b'\'' | b'"'), ..] => (State::Quoted { quote: *quote, has_escapes: false }, 1),
            [b'$', tag @ ..] if !tag.first().is_some_and(u8::is_ascii_digit) => {
                let length = tag.iter().take_while(|byte| is_letter(**byte)).count();
                if tag.get(length) != Some(&b'$') {
                    return 1;
                }
                (State::Dollar(rest[..length + 2].into()), length + 2)
            }
            [first, ..] if is_letter(*first) => {
                return rest.bytes().take_while(|byte| is_letter(*byte) || *byte == b'$').count();
            }
            [b'(', ..] => {
                self.parentheses += 1;
                return 1;
            }
            [b')', ..] => {
                self.parentheses = self.parentheses.saturating_sub(1);
                return 1;
            }
            _ => return 1,
        };
        self.state = state;
        length
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(text: &str) -> Vec<Item> {
        let mut splitter = Splitter::default();
        let mut items: Vec<Item> =
            text.split_inclusive('\n').zip(1..).flat_map(|(line, number)| splitter.feed(line, number)).collect();
        items.extend(splitter.finish());
        items
    }

    #[test]
    fn semicolons_end_statements_only_outside_quotes_and_comments() {
        for statement in [
            "SELECT 'a;''\n\\q', \"é;\"",
            "SELECT E'a''\\';é\\é'",
            "CREATE FUNCTION begin() RETURNS int BEGIN /* */\nATOMIC SELECT CASE WHEN a THEN 1 END; SELECT 2; END",
            "SELECT begin atomic",
            "SELECT date'\\'",
            "SELECT $é$ $$; $é$, $$;$$, a$b$, $1",
            "SELECT /* ; /* ; */ ' */ 1 -- ;'\n+ (1;2)",
        ] {
            let expected = Item::Statement(statement.into(), 1);
            let items = split(&format!("{statement};END"));
            assert_eq!((items.len(), &items[0]), (2, &expected));
            assert!(!Splitter::is_complete(statement) && Splitter::is_complete(&format!("{statement}; -- c")));
        }
    }

    #[test]
    fn commands_and_line_numbers() {
        let items = split("-- a\n/* b\n*/ ;\n\\d t\nSELECT\n1; \\q\n/* open\nSELECT 2;");
        let statement = |text: &str, line| Item::Statement(text.into(), line);
        let command = |text: &str| Item::Command(text.into());
        assert_eq!(items, [command("d t"), statement("SELECT\n1", 5), command("q"), statement("/*", 8)]);
    }
}
