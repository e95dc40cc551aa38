//! The expressions of `\set` and `\if`, with pgbench's grammar.

use super::{
    functions::{self, Function},
    value::{Names, Value, Variable, Variables, leading_name},
};
use rand::rngs::SmallRng;

/// These bound the recursion of the parser and of evaluation.
const TOKENS_MAX: usize = 1000;
const DEPTH_MAX: usize = 100;

// Precedence, from the loosest.
const OR: u8 = 1;
const AND: u8 = 2;
const NOT: u8 = 3;
const IS: u8 = 4;
const COMPARISON: u8 = 5;
const BITWISE: u8 = 6;
const SUM: u8 = 7;
const PRODUCT: u8 = 8;

#[derive(Debug)]
pub enum Expression {
    Constant(Value),
    Variable(Variable),
    /// A function or operator that yields NULL if an argument is NULL.
    Call(Function, Vec<Expression>),
    /// OR if the flag is set, else AND. An operand that equals the flag decides.
    Logical(bool, Vec<Expression>),
    Is(Box<Expression>, Value),
    /// Conditions and results in turn, then the result of ELSE.
    Case(Vec<Expression>),
}

impl Expression {
    pub fn parse(text: &str, names: &mut Names) -> Result<Expression, String> {
        let mut parser = Parser { tokens: tokens(text)?, next: 0, depth: 0, names };
        let expression = parser.above(0)?;
        match parser.peek() {
            "" => Ok(expression),
            ";" => Err("unexpected \";\": a backslash command ends with its line".into()),
            _ => Err(parser.unexpected("an operator or the end of the line")),
        }
    }

    pub fn evaluate(&self, variables: &Variables, rng: &mut SmallRng) -> Result<Value, String> {
        match self {
            Expression::Constant(value) => Ok(value.clone()),
            Expression::Variable(variable) => {
                variables.require(variable)?.typed().map_err(|what| format!(":{} holds {what}", variable.name))
            }
            Expression::Call(function, arguments) => {
                let mut values = Vec::with_capacity(arguments.len());
                for argument in arguments {
                    values.push(argument.evaluate(variables, rng)?);
                }
                if values.contains(&Value::Null) { Ok(Value::Null) } else { function(&values, rng) }
            }
            Expression::Logical(decisive, operands) => {
                for operand in operands {
                    let value = operand.evaluate(variables, rng)?;
                    if value == Value::Null || value.boolean()? == *decisive {
                        return Ok(value);
                    }
                }
                Ok(Value::Boolean(!decisive))
            }
            Expression::Is(operand, value) => Ok(Value::Boolean(operand.evaluate(variables, rng)? == *value)),
            Expression::Case(parts) => {
                for arm in parts.chunks(2) {
                    if arm.len() == 1 || arm[0].evaluate(variables, rng)?.is_true() {
                        return arm[arm.len() - 1].evaluate(variables, rng);
                    }
                }
                Ok(Value::Null)
            }
        }
    }

    pub fn variables(&self) -> Vec<&Variable> {
        match self {
            Expression::Constant(_) => Vec::new(),
            Expression::Variable(variable) => vec![variable],
            Expression::Is(operand, _) => operand.variables(),
            Expression::Call(_, parts) | Expression::Logical(_, parts) | Expression::Case(parts) => {
                parts.iter().flat_map(Expression::variables).collect()
            }
        }
    }
}

/// Everything but variables is folded to lower case.
fn tokens(text: &str) -> Result<Vec<String>, String> {
    let (mut tokens, mut rest) = (Vec::new(), text.trim_start());
    while let Some(first) = rest.chars().next() {
        let length = match first {
            ':' => 1 + leading_name(&rest[1..]).len(),
            '0'..='9' | '.' => {
                let continues =
                    |pair: &&[u8]| matches!(pair, [_, b'0'..=b'9' | b'.' | b'e' | b'E'] | [b'e' | b'E', b'+' | b'-']);
                1 + rest.as_bytes().windows(2).take_while(continues).count()
            }
            '-' if rest.starts_with("-- ") => return Err("put the comment on a line of its own".into()),
            _ if ["<=", ">=", "<>", "!=", "<<", ">>"].iter().any(|it| rest.starts_with(it)) => 2,
            _ => leading_name(rest).len().max(first.len_utf8()),
        };
        tokens.push(if first == ':' { rest[..length].into() } else { rest[..length].to_ascii_lowercase() });
        rest = rest[length..].trim_start();
    }
    if tokens.len() > TOKENS_MAX {
        return Err(format!("the expression has more than {TOKENS_MAX} tokens: split it over several \\set"));
    }
    Ok(tokens)
}

struct Parser<'a> {
    tokens: Vec<String>,
    next: usize,
    depth: usize,
    names: &'a mut Names,
}

impl Parser<'_> {
    fn peek(&self) -> &str {
        self.tokens.get(self.next).map_or("", String::as_str)
    }

    fn take(&mut self) -> String {
        let token = self.peek().to_string();
        self.next += 1;
        token
    }

    fn accept(&mut self, token: &str) -> bool {
        let found = self.peek() == token;
        self.next += usize::from(found);
        found
    }

    fn expect(&mut self, token: &str) -> Result<(), String> {
        if self.accept(token) { Ok(()) } else { Err(self.unexpected(&format!("{token:?}"))) }
    }

    fn unexpected(&self, expected: &str) -> String {
        match self.peek() {
            "" => format!("expected {expected} at the end of the line"),
            token => format!("expected {expected}, found {token:?}"),
        }
    }

    /// An expression whose operators bind more tightly than `floor`.
    fn above(&mut self, floor: u8) -> Result<Expression, String> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(format!("the expression is nested more than {DEPTH_MAX} deep"));
        }
        let mut left = self.operand()?;
        while let Some(level) = precedence(self.peek()).filter(|level| *level > floor) {
            let operator = self.take();
            left = match level {
                OR | AND => Expression::Logical(level == OR, vec![left, self.above(level)?]),
                IS => self.test(&operator, left)?,
                _ => call(&operator, vec![left, self.above(level)?])?,
            };
        }
        self.depth -= 1;
        Ok(left)
    }

    fn test(&mut self, operator: &str, operand: Expression) -> Result<Expression, String> {
        let is_negated = operator == "notnull" || (operator == "is" && self.accept("not"));
        let value = match operator {
            "is" => keyword_value(&self.take()).ok_or("expected NULL, TRUE or FALSE after IS")?,
            _ => Value::Null,
        };
        let test = Expression::Is(Box::new(operand), value);
        if is_negated { call("not", vec![test]) } else { Ok(test) }
    }

    fn operand(&mut self) -> Result<Expression, String> {
        let integer = |value| Expression::Constant(Value::Integer(value));
        let token = self.take();
        if let Some(value) = keyword_value(&token) {
            return Ok(Expression::Constant(value));
        }
        match token.as_str() {
            "(" => self.above(0).and_then(|inner| self.expect(")").map(|()| inner)),
            "+" => self.above(PRODUCT),
            "-" if self.accept("9223372036854775808") => Ok(integer(i64::MIN)),
            "-" => call("-", vec![integer(0), self.above(PRODUCT)?]),
            "~" => call("#", vec![integer(-1), self.above(BITWISE)?]),
            "not" => call("not", vec![self.above(NOT)?]),
            "case" => self.case(),
            _ if token.len() > 1 && token.starts_with(':') => {
                Ok(Expression::Variable(self.names.variable(&token[1..])))
            }
            _ if token.starts_with(|it: char| it.is_ascii_digit() || it == '.') => {
                let value = match token.contains(['.', 'e']) {
                    true => token.parse().ok().filter(|it: &f64| it.is_finite()).map(Value::Double),
                    false => token.parse().ok().map(Value::Integer),
                };
                value
                    .map(Expression::Constant)
                    .ok_or_else(|| format!("the number {token} is malformed or out of range"))
            }
            _ if !leading_name(&token).is_empty() => self.function(&token),
            _ => {
                self.next -= 1;
                Err(self.unexpected("a number, a variable or a function"))
            }
        }
    }

    fn case(&mut self) -> Result<Expression, String> {
        let mut parts = Vec::new();
        self.expect("when")?;
        while parts.is_empty() || self.accept("when") {
            parts.push(self.above(0)?);
            self.expect("then")?;
            parts.push(self.above(0)?);
        }
        if self.accept("else") {
            parts.push(self.above(0)?);
        }
        self.expect("end").map(|()| Expression::Case(parts))
    }

    fn function(&mut self, name: &str) -> Result<Expression, String> {
        if !self.accept("(") {
            return Err(format!("unexpected {name:?}: a variable is written :{name}"));
        }
        let mut arguments = Vec::new();
        while (arguments.is_empty() && self.peek() != ")") || self.accept(",") {
            arguments.push(self.above(0)?);
        }
        self.expect(")")?;
        if matches!((name, arguments.len()), ("hash" | "hash_murmur2" | "hash_fnv1a", 1) | ("permute", 2)) {
            arguments.push(Expression::Variable(self.names.variable("default_seed")));
        }
        call(name, arguments)
    }
}

fn precedence(token: &str) -> Option<u8> {
    Some(match token {
        "or" => OR,
        "and" => AND,
        "is" | "isnull" | "notnull" => IS,
        "=" | "<>" | "!=" | "<" | "<=" | ">" | ">=" => COMPARISON,
        "|" | "#" | "&" | "<<" | ">>" => BITWISE,
        "+" | "-" => SUM,
        "*" | "/" | "%" => PRODUCT,
        _ => return None,
    })
}

fn keyword_value(token: &str) -> Option<Value> {
    if token == "null" { Some(Value::Null) } else { token.parse().ok().map(Value::Boolean) }
}

fn call(name: &str, arguments: Vec<Expression>) -> Result<Expression, String> {
    Ok(Expression::Call(functions::find(name, arguments.len())?, arguments))
}
