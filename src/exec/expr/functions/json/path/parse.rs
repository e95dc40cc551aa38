//! Parses a SQL/JSON path.

use crate::{
    base::{
        fiber,
        json::{self, Json},
        numeric,
        sqlstate::SqlState,
    },
    error::{Error, Result},
    sql::expr::Comparison,
};

/// Most operators, brackets and steps of a path. It bounds the recursion of parsing, evaluating and dropping.
const NODES_MAX: usize = 500;

pub(super) struct Path {
    /// In lax mode arrays are unwrapped where needed, and missing keys and elements are no errors.
    pub is_lax: bool,
    pub root: Node,
}

pub(super) enum Node {
    /// `$`
    Root,
    /// `@`
    Current,
    Last,
    Variable(String),
    Literal(Json),
    Access(Box<Node>, Step),
    Sign {
        negates: bool,
        operand: Box<Node>,
    },
    Arithmetic(char, Box<Node>, Box<Node>),
    Predicate(Box<Predicate>),
}

pub(super) enum Step {
    Member(String),
    AnyMember,
    AnyElement,
    /// `.**{first to last}`; `None` is the word `last`.
    Descendants(Option<usize>, Option<usize>),
    Elements(Vec<(Node, Option<Node>)>),
    Filter(Box<Predicate>),
    Method(Method),
}

#[derive(Clone, Copy)]
pub(super) enum Method {
    Type,
    Size,
    Double,
    Abs,
    Floor,
    Ceiling,
    KeyValue,
}

pub(super) enum Predicate {
    And(Box<Predicate>, Box<Predicate>),
    Or(Box<Predicate>, Box<Predicate>),
    Not(Box<Predicate>),
    IsUnknown(Box<Predicate>),
    Exists(Node),
    Compare(Comparison, Node, Node),
    StartsWith(Node, Node),
    LikeRegex { operand: Node, pattern: String, flags: String },
}

pub(super) fn parse(text: &str) -> Result<Path> {
    if text.trim().is_empty() {
        let message = format!("invalid input syntax for type jsonpath: \"{text}\"");
        return Err(Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message));
    }
    let mut parser = Parser { rest: text, nodes: 0, filters: 0, subscripts: 0 };
    let is_lax = parser.word("lax") || !parser.word("strict");
    let root = parser.disjunction()?;
    if parser.rest.trim().is_empty() { Ok(Path { is_lax, root }) } else { Err(parser.error()) }
}

struct Parser<'a> {
    rest: &'a str,
    nodes: usize,
    /// How many filters and subscripts enclose the position: `@` and `last` need one.
    filters: usize,
    subscripts: usize,
}

fn predicate(predicate: Predicate) -> Node {
    Node::Predicate(Box::new(predicate))
}

fn is_word_part(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// Tokens.
impl<'a> Parser<'a> {
    fn error(&self) -> Error {
        let message = match self.rest.trim_start().chars().next() {
            Some(next) => format!("syntax error at or near \"{next}\" of jsonpath input"),
            None => "syntax error at end of jsonpath input".to_owned(),
        };
        Error::new(SqlState::SYNTAX_ERROR, message)
    }

    fn count_node(&mut self) -> Result<()> {
        fiber::charge(100);
        self.nodes += 1;
        if self.nodes > NODES_MAX {
            return Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, "jsonpath is too long")
                .with_hint(format!("A path may have {NODES_MAX} operands and steps.")));
        }
        Ok(())
    }

    fn symbol(&mut self, symbol: &str) -> bool {
        self.rest.trim_start().strip_prefix(symbol).inspect(|rest| self.rest = rest).is_some()
    }

    fn require(&mut self, symbol: &str) -> Result<()> {
        if self.symbol(symbol) { Ok(()) } else { Err(self.error()) }
    }

    fn next_word(&self) -> (&'a str, &'a str) {
        let rest = self.rest.trim_start();
        rest.split_at(rest.find(|next| !is_word_part(next)).unwrap_or(rest.len()))
    }

    fn word(&mut self, wanted: &str) -> bool {
        let (word, rest) = self.next_word();
        word.eq_ignore_ascii_case(wanted).then(|| self.rest = rest).is_some()
    }

    fn string(&mut self) -> Result<String> {
        let rest = self.rest.trim_start();
        let mut is_escaped = false;
        let mut closes = |(_, next): &(usize, char)| {
            !std::mem::replace(&mut is_escaped, false) && {
                is_escaped = *next == '\\';
                *next == '"'
            }
        };
        let end = rest.strip_prefix('"').and_then(|inner| inner.char_indices().find(&mut closes));
        let (literal, rest) = rest.split_at(end.ok_or_else(|| self.error())?.0 + 2);
        let Ok(Json::String(text)) = json::parse(literal) else { return Err(self.error()) };
        self.rest = rest;
        Ok(text)
    }

    /// A key or the name of a variable.
    fn name(&mut self) -> Result<String> {
        match self.next_word() {
            ("", _) => self.string(),
            (word, rest) => {
                self.rest = rest;
                Ok(word.to_owned())
            }
        }
    }

    fn number(&mut self) -> Result<Node> {
        let rest = self.rest.trim_start();
        let digits_from = |at: usize| at + rest[at..].bytes().take_while(u8::is_ascii_digit).count();
        let mut end = digits_from(0);
        if matches!(rest.as_bytes()[end..], [b'.', b'0'..=b'9', ..]) {
            end = digits_from(end + 1);
        }
        match rest.as_bytes()[end..] {
            [b'e' | b'E', b'0'..=b'9', ..] => end = digits_from(end + 1),
            [b'e' | b'E', b'+' | b'-', b'0'..=b'9', ..] => end = digits_from(end + 2),
            _ => {}
        }
        if end == 0 {
            return Err(self.error());
        }
        self.rest = &rest[end..];
        Ok(Node::Literal(Json::Number(numeric::parse(&rest[..end])?)))
    }
}

/// The grammar, from the weakest operator to the strongest.
impl Parser<'_> {
    fn as_predicate(&self, node: Node) -> Result<Box<Predicate>> {
        if let Node::Predicate(predicate) = node { Ok(predicate) } else { Err(self.error()) }
    }

    fn disjunction(&mut self) -> Result<Node> {
        let mut left = fiber::recurse(|| self.conjunction())?;
        while self.symbol("||") {
            let right = self.conjunction()?;
            left = predicate(Predicate::Or(self.as_predicate(left)?, self.as_predicate(right)?));
        }
        Ok(left)
    }

    fn conjunction(&mut self) -> Result<Node> {
        let mut left = self.comparison()?;
        while self.symbol("&&") {
            let right = self.comparison()?;
            left = predicate(Predicate::And(self.as_predicate(left)?, self.as_predicate(right)?));
        }
        Ok(left)
    }

    fn comparison(&mut self) -> Result<Node> {
        use Comparison as C;
        if self.symbol("!") {
            let operand = self.accessors()?;
            return Ok(predicate(Predicate::Not(self.as_predicate(operand)?)));
        }
        let left = self.arithmetic(&["+-", "*/%"])?;
        let symbols = ["==", "!=", "<>", "<=", ">=", "<", ">"];
        let operators = [C::Equal, C::NotEqual, C::NotEqual, C::LessOrEqual, C::GreaterOrEqual, C::Less, C::Greater];
        if let Some((_, operator)) = symbols.into_iter().zip(operators).find(|(symbol, _)| self.symbol(symbol)) {
            return Ok(predicate(Predicate::Compare(operator, left, self.arithmetic(&["+-", "*/%"])?)));
        }
        if self.word("like_regex") {
            let pattern = self.string()?;
            let flags = if self.word("flag") { self.string()? } else { String::new() };
            return Ok(predicate(Predicate::LikeRegex { operand: left, pattern, flags }));
        }
        if self.word("starts") && self.word("with") {
            return Ok(predicate(Predicate::StartsWith(left, self.primary()?)));
        }
        if self.word("is") && self.word("unknown") {
            return Ok(predicate(Predicate::IsUnknown(self.as_predicate(left)?)));
        }
        Ok(left)
    }

    /// `levels` has the operators of each precedence, the weakest first.
    fn arithmetic(&mut self, levels: &[&str]) -> Result<Node> {
        let [operators, stronger @ ..] = levels else { return self.signed() };
        let mut left = self.arithmetic(stronger)?;
        while let Some(operator) = operators.chars().find(|operator| self.symbol(operator.encode_utf8(&mut [0; 4]))) {
            left = Node::Arithmetic(operator, Box::new(left), Box::new(self.arithmetic(stronger)?));
        }
        Ok(left)
    }

    fn signed(&mut self) -> Result<Node> {
        let negates = self.symbol("-");
        if !negates && !self.symbol("+") {
            return self.accessors();
        }
        self.count_node()?;
        Ok(Node::Sign { negates, operand: Box::new(fiber::recurse(|| self.signed())?) })
    }

    fn accessors(&mut self) -> Result<Node> {
        let mut node = self.primary()?;
        while let Some(step) = self.step()? {
            self.count_node()?;
            node = Node::Access(Box::new(node), step);
        }
        Ok(node)
    }

    fn primary(&mut self) -> Result<Node> {
        self.count_node()?;
        if self.symbol("$") {
            let is_variable = self.rest.starts_with(|next| is_word_part(next) || next == '"');
            return Ok(if is_variable { Node::Variable(self.name()?) } else { Node::Root });
        }
        let misplaced = |message: &str| Err(Error::new(SqlState::SYNTAX_ERROR, message));
        if self.symbol("@") {
            return if self.filters > 0 {
                Ok(Node::Current)
            } else {
                misplaced("@ is not allowed in root expressions")
            };
        }
        if self.word("last") {
            return if self.subscripts > 0 {
                Ok(Node::Last)
            } else {
                misplaced("LAST is allowed only in array subscripts")
            };
        }
        let literals = [("true", Json::Bool(true)), ("false", Json::Bool(false)), ("null", Json::Null)];
        if let Some((_, literal)) = literals.into_iter().find(|(word, _)| self.word(word)) {
            return Ok(Node::Literal(literal));
        }
        if self.word("exists") {
            return Ok(predicate(Predicate::Exists(self.parenthesized()?)));
        }
        match self.rest.trim_start().as_bytes().first() {
            Some(b'(') => self.parenthesized(),
            Some(b'"') => Ok(Node::Literal(Json::String(self.string()?))),
            _ => self.number(),
        }
    }

    fn parenthesized(&mut self) -> Result<Node> {
        self.require("(")?;
        let inner = self.disjunction()?;
        self.require(")").map(|()| inner)
    }

    fn step(&mut self) -> Result<Option<Step>> {
        if self.symbol("?") {
            self.filters += 1;
            let condition = self.parenthesized()?;
            self.filters -= 1;
            return Ok(Some(Step::Filter(self.as_predicate(condition)?)));
        }
        if self.symbol("[") {
            let step = if self.symbol("*") { Step::AnyElement } else { self.subscripts()? };
            return self.require("]").map(|()| Some(step));
        }
        if !self.symbol(".") {
            return Ok(None);
        }
        if self.symbol("**") {
            return self.levels().map(Some);
        }
        if self.symbol("*") {
            return Ok(Some(Step::AnyMember));
        }
        let name = self.name()?;
        if self.symbol("(") {
            self.method(&name).map(|method| Some(Step::Method(method)))
        } else {
            Ok(Some(Step::Member(name)))
        }
    }

    fn subscripts(&mut self) -> Result<Step> {
        self.subscripts += 1;
        let mut ranges = Vec::new();
        while ranges.is_empty() || self.symbol(",") {
            let first = self.disjunction()?;
            ranges.push((first, self.word("to").then(|| self.disjunction()).transpose()?));
        }
        self.subscripts -= 1;
        Ok(Step::Elements(ranges))
    }

    fn levels(&mut self) -> Result<Step> {
        if !self.symbol("{") {
            return Ok(Step::Descendants(Some(0), None));
        }
        let first = self.level()?;
        let last = if self.word("to") { self.level()? } else { first };
        self.require("}").map(|()| Step::Descendants(first, last))
    }

    fn level(&mut self) -> Result<Option<usize>> {
        if self.word("last") { Ok(None) } else { self.name()?.parse().map(Some).map_err(|_| self.error()) }
    }

    fn method(&mut self, name: &str) -> Result<Method> {
        let method = match name.to_ascii_lowercase().as_str() {
            "type" => Method::Type,
            "size" => Method::Size,
            "double" => Method::Double,
            "abs" => Method::Abs,
            "floor" => Method::Floor,
            "ceiling" => Method::Ceiling,
            "keyvalue" => Method::KeyValue,
            "datetime" | "date" | "time" | "time_tz" | "timestamp" | "timestamp_tz" | "bigint" | "boolean"
            | "decimal" | "integer" | "number" | "string" => {
                let error = Error::unsupported(format_args!("the jsonpath method {name}()"));
                return Err(error.with_hint("Cast the text in SQL instead."));
            }
            _ => return Err(self.error()),
        };
        self.require(")").map(|()| method)
    }
}
