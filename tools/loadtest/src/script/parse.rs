//! Turns the text of a script into a list of commands, in which `\if` has become jumps.

use super::{
    expression::Expression,
    statement::{Capture, Statement, comment_length},
    value::{Names, is_name, leading_name},
};

const COMMANDS: &str =
    r"\set, \sleep, \gset, \aset, \if, \elif, \else, \endif, \startpipeline, \syncpipeline and \endpipeline";

pub struct Script {
    pub path: String,
    /// Its name in reports. It has no directory, which may differ between generators.
    pub name: String,
    pub commands: Vec<Command>,
}

pub struct Command {
    pub line: usize,
    /// Inside an `\if`.
    pub is_conditional: bool,
    pub action: Action,
}

pub enum Action {
    Sql(Statement),
    Set(usize, Expression),
    /// A number of units, and the seconds in a unit.
    Sleep(Expression, f64),
    /// Goes on at this command unless the condition holds.
    Unless(Expression, usize),
    Jump(usize),
    StartPipeline,
    SyncPipeline,
    EndPipeline,
}

/// An `\if` whose `\endif` is still to come.
struct Conditional {
    line: usize,
    /// The test of the current branch; none after `\else`.
    test: Option<usize>,
    /// The jumps at the ends of the earlier branches.
    exits: Vec<usize>,
    pipeline: Option<usize>,
}

struct Parser<'a> {
    names: &'a mut Names,
    line: usize,
    commands: Vec<Command>,
    conditionals: Vec<Conditional>,
    /// The lines at which the open pipeline and the open transaction began.
    pipeline: Option<usize>,
    transaction: Option<usize>,
    follows_statement: bool,
}

/// An error begins with the path and the line.
pub fn script(path: &str, mut text: &str, names: &mut Names) -> Result<Script, String> {
    let mut parser = Parser {
        names,
        line: 1,
        commands: Vec::new(),
        conditionals: Vec::new(),
        pipeline: None,
        transaction: None,
        follows_statement: false,
    };
    while !text.is_empty() {
        let rest = parser.step(text).map_err(|message| format!("{path}:{}: {message}", parser.line))?;
        parser.line += text[..text.len() - rest.len()].matches('\n').count();
        text = rest;
    }
    for (line, message) in [
        (parser.conditionals.last().map(|open| open.line), r"\if has no \endif"),
        (parser.pipeline, r"\startpipeline has no \endpipeline"),
        (parser.transaction, "the transaction has no COMMIT or ROLLBACK"),
        (parser.commands.is_empty().then_some(1), "the script has no commands"),
    ] {
        if let Some(line) = line {
            return Err(format!("{path}:{line}: {message}"));
        }
    }
    Ok(Script { path: path.into(), name: path.rsplit('/').next().unwrap_or(path).into(), commands: parser.commands })
}

impl Parser<'_> {
    /// Consumes blanks, a comment or a command, and returns the rest.
    fn step<'t>(&mut self, text: &'t str) -> Result<&'t str, String> {
        if let Some(rest) = text.strip_prefix(|it: char| it.is_whitespace() || it == ';') {
            return Ok(rest);
        }
        if let Some(length) = comment_length(text)? {
            return Ok(&text[length..]);
        }
        if let Some(text) = text.strip_prefix('\\') {
            let (line, rest) = continued_line(text);
            let name = leading_name(&line);
            self.backslash(&name.to_ascii_lowercase(), line[name.len()..].trim())?;
            self.follows_statement = false;
            return Ok(rest);
        }
        let (statement, rest) = Statement::parse(text, self.names)?;
        if statement.begins_with(&["begin", "start"]) {
            self.transaction = Some(self.line);
        } else if statement.begins_with(&["commit", "end", "rollback", "abort", "prepare"])
            && !statement.has_word(&["to", "as"])
        {
            self.transaction = None;
        }
        self.push(Action::Sql(statement));
        self.follows_statement = true;
        Ok(rest)
    }

    fn push(&mut self, action: Action) -> usize {
        self.commands.push(Command { line: self.line, is_conditional: !self.conditionals.is_empty(), action });
        self.commands.len() - 1
    }

    fn backslash(&mut self, name: &str, arguments: &str) -> Result<(), String> {
        let action = match name {
            "else" | "endif" | "startpipeline" | "syncpipeline" | "endpipeline" if !arguments.is_empty() => {
                return Err(format!("\\{name} takes no argument"));
            }
            "set" => {
                let parts = arguments.split_once(char::is_whitespace).filter(|(variable, _)| is_name(variable));
                let (variable, expression) =
                    parts.ok_or(r"write \set NAME EXPRESSION, as in \set id random(1, 1000)")?;
                Action::Set(self.names.slot(variable), Expression::parse(expression, self.names)?)
            }
            "sleep" => self.sleep(arguments).ok_or(r"write \sleep, a number or a variable, and us, ms or s")?,
            "gset" | "aset" => return self.capture(name, arguments),
            "if" => {
                let condition = Expression::parse(arguments, self.names)?;
                let test = Some(self.push(Action::Unless(condition, 0)));
                self.conditionals.push(Conditional {
                    line: self.line,
                    test,
                    exits: Vec::new(),
                    pipeline: self.pipeline,
                });
                return Ok(());
            }
            "elif" | "else" | "endif" => return self.end_branch(name, arguments),
            "startpipeline" => match self.pipeline.replace(self.line) {
                Some(line) => return Err(format!("the pipeline of line {line} is still open")),
                None => Action::StartPipeline,
            },
            "syncpipeline" | "endpipeline" if self.pipeline.is_none() => {
                return Err(format!("\\{name} has no \\startpipeline"));
            }
            "syncpipeline" => Action::SyncPipeline,
            "endpipeline" => {
                self.pipeline = None;
                Action::EndPipeline
            }
            "" if arguments.starts_with(';') => {
                return Err(r"\; is not supported: put the statements between \startpipeline and \endpipeline".into());
            }
            _ => return Err(format!("\\{name} is not supported: the commands are {COMMANDS}")),
        };
        self.push(action);
        Ok(())
    }

    fn sleep(&mut self, arguments: &str) -> Option<Action> {
        let is_variable = arguments.starts_with(':');
        let end = arguments.find(|it: char| it.is_whitespace() || (!is_variable && it.is_alphabetic()));
        let (amount, unit) = arguments.split_at(end.unwrap_or(arguments.len()));
        let unit = match unit.trim().to_ascii_lowercase().as_str() {
            "us" => 1e-6,
            "ms" => 1e-3,
            "s" | "" => 1.0,
            _ => return None,
        };
        Some(Action::Sleep(Expression::parse(amount, self.names).ok()?, unit))
    }

    fn capture(&mut self, name: &str, prefix: &str) -> Result<(), String> {
        match self.commands.last_mut().map(|command| &mut command.action) {
            _ if self.pipeline.is_some() => Err(format!("\\{name} cannot be used in a pipeline")),
            _ if !prefix.is_empty() && !is_name(prefix) => {
                Err(format!("\\{name} takes only a prefix for the variables"))
            }
            Some(Action::Sql(statement)) if self.follows_statement => {
                statement.capture = Some(Capture { prefix: prefix.into(), needs_one_row: name == "gset" });
                Ok(())
            }
            _ => Err(format!("\\{name} must follow an SQL statement")),
        }
    }

    fn end_branch(&mut self, name: &str, condition: &str) -> Result<(), String> {
        let mut open = self.conditionals.pop().ok_or_else(|| format!("\\{name} has no \\if"))?;
        if open.pipeline != self.pipeline {
            return Err(r"a pipeline must start and end in the same branch of an \if".into());
        }
        if name == "endif" {
            open.exits.into_iter().chain(open.test).for_each(|jump| self.resolve(jump));
            return Ok(());
        }
        let test = open.test.take().ok_or_else(|| format!("\\{name} cannot follow \\else"))?;
        open.exits.push(self.push(Action::Jump(0)));
        self.resolve(test);
        open.test = (name == "elif").then_some(self.commands.len());
        self.conditionals.push(open);
        if name == "elif" {
            let condition = Expression::parse(condition, self.names)?;
            self.push(Action::Unless(condition, 0));
        }
        Ok(())
    }

    /// Points a jump at the next command.
    fn resolve(&mut self, jump: usize) {
        let next = self.commands.len();
        if let Action::Unless(_, target) | Action::Jump(target) = &mut self.commands[jump].action {
            *target = next;
        }
    }
}

/// A line, joined with the next wherever it ends in a backslash, and the rest.
fn continued_line(mut text: &str) -> (String, &str) {
    let mut joined = String::new();
    loop {
        let (line, rest) = text.split_once('\n').unwrap_or((text, ""));
        let Some(line) = line.trim_end().strip_suffix('\\') else { return (joined + line, rest) };
        joined.extend([line, " "]);
        text = rest;
    }
}
