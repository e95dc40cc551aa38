//! Statements that are parsed here and not by the grammar: settings, prepared statements, EXPLAIN, COPY, VACUUM and
//! what else `sqlparser` lacks or reads in another database's way.

use super::{
    Tree,
    dialect::{self, Postgres},
    errors, operand, roles,
    source::Source,
    tokens,
    tree::ExplainTree,
};
use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
    sql::syntax::utility::{AnalyzeTree, UtilityTree},
};
use sqlparser::{
    ast,
    parser::Parser,
    tokenizer::{Location, Token},
};

const EXPLAIN_OPTIONS: &[&str] =
    &["analyze", "verbose", "costs", "settings", "buffers", "wal", "timing", "summary", "format"];
const ANALYZE_OPTIONS: &[&str] = &["verbose", "skip_locked"];
/// The options of PostgreSQL 16 to 18 that are missing, each after its statement.
const MISSING_OPTIONS: &[(&str, &str)] = &[
    ("EXPLAIN", "generic_plan serialize memory"),
    ("VACUUM", "buffer_usage_limit process_main only_database_stats"),
    ("ANALYZE", "buffer_usage_limit"),
];
/// Most are about files and pages that are not there; they have no effect.
const VACUUM_OPTIONS: &[&str] = &[
    "skip_database_stats",
    "full",
    "freeze",
    "verbose",
    "analyze",
    "disable_page_skipping",
    "skip_locked",
    "index_cleanup",
    "process_toast",
    "truncate",
    "parallel",
];

/// The parser with the text it reads, for errors.
pub struct Reader<'a, 'p> {
    pub source: &'a Source,
    pub dialect: &'a Postgres,
    pub parser: &'a mut Parser<'p>,
    /// Where the statement ends in the text; `None` is the end of the text.
    pub end: Option<Location>,
}

/// Parses one statement.
pub fn parse(source: &Source, dialect: &Postgres, parser: &mut Parser<'_>, end: Option<Location>) -> Result<Tree> {
    Reader { source, dialect, parser, end }.statement()
}

impl Reader<'_, '_> {
    pub(super) fn statement(&mut self) -> Result<Tree> {
        if let Some(tree) = super::statements::by_hand(self)? {
            return Ok(tree);
        }
        if roles::is_access_statement(|at| Some(self.parser.token_at(at))) {
            return roles::statement(self).map(|statement| Tree::Access(statement.into()));
        }
        let utility = match dialect::peek(self.parser, 0) {
            "explain" => return self.explain(),
            "copy" => return self.copy(),
            "set" => self.set()?,
            "show" => self.show()?,
            "reset" => self.reset()?,
            "deallocate" => self.deallocate()?,
            "discard" => self.discard()?,
            "prepare" => self.prepare()?,
            "execute" => self.execute()?,
            "fetch" => self.fetch(false)?,
            "move" => self.fetch(true)?,
            "vacuum" => self.vacuum()?,
            "analyze" | "analyse" => self.analyze()?,
            "begin" => self.begin(false)?,
            "start" => self.begin(true)?,
            "commit" | "end" => self.end_transaction(true)?,
            "abort" => self.end_transaction(false)?,
            "rollback" if !self.is_rollback_to() => self.end_transaction(false)?,
            "close" => self.close()?,
            "create" | "alter" | "drop" | "truncate" | "savepoint" | "release" | "rollback" => return self.grammar(),
            _ => return self.plannable(),
        };
        Ok(Tree::Utility(utility))
    }

    /// A statement that has a plan, as EXPLAIN, PREPARE and DECLARE take it.
    pub(super) fn plannable(&mut self) -> Result<Tree> {
        match dialect::peek(self.parser, 0) {
            "select" | "values" | "with" | "(" | "insert" | "update" | "delete" | "merge" => self.grammar(),
            _ => self.here(),
        }
    }

    fn grammar(&mut self) -> Result<Tree> {
        let start = self.parser.index();
        let mut statement = Box::new(self.parser.parse_statement().map_err(|error| self.syntax(error))?);
        self.dialect.check_names(self.parser, &mut statement).map_err(|error| self.syntax(error))?;
        if let ast::Statement::Query(query) = &*statement
            && start == 0
            && let Some(tree) = super::views::select_into(self, start, query)?
        {
            return Ok(tree);
        }
        // `sqlparser` reads some words after CREATE and then has no place for them.
        let second = self.parser.token_at(start + 1);
        let expected: &[&str] = match *statement {
            // Those that are well-formed were read by hand.
            ast::Statement::CreateTable(_) | ast::Statement::CreateIndex(_) | ast::Statement::CreateView(_) => &[],
            // As syntax errors, these get their names and hints from `unsupported`.
            ast::Statement::CreateRule(_) | ast::Statement::AlterTable(_) => &[],
            ast::Statement::CreateSchema { .. } => &["schema"],
            ast::Statement::CreateDatabase { .. } => &["database"],
            _ => &[tokens::text(second)],
        };
        if !expected.contains(&tokens::text(second)) {
            return Err(errors::at_token(self.source, second));
        }
        match &*statement {
            ast::Statement::CreateSchema { .. } if self.next_is("create") || self.next_is("grant") => {
                return super::objects::schema_elements(self, start);
            }
            ast::Statement::CreateDatabase { .. } => {
                return Ok(Tree::CreateDatabase(statement, Box::new(self.create_database_options()?)));
            }
            _ => {}
        }
        Ok(Tree::Sql(statement))
    }

    /// The word EXPLAIN, and its options.
    pub(super) fn explain_options(&mut self) -> Result<Vec<(String, String)>> {
        self.parser.next_token();
        let mut options = Vec::new();
        if !operand::is_subquery(self.parser) && self.parser.consume_token(&Token::LParen) {
            options = self.options("EXPLAIN", EXPLAIN_OPTIONS)?;
        } else {
            if self.accept("analyze") || self.accept("analyse") {
                options.push(("analyze".to_owned(), "true".to_owned()));
            }
            if self.accept("verbose") {
                options.push(("verbose".to_owned(), "true".to_owned()));
            }
        }
        if let Some(name) = ["timing", "wal"].into_iter().find(|name| is_on(&options, name))
            && !is_on(&options, "analyze")
        {
            let message = format!("EXPLAIN option {} requires ANALYZE", name.to_uppercase());
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
        Ok(options)
    }

    fn explain(&mut self) -> Result<Tree> {
        let options = self.explain_options()?;
        if let word @ ("declare" | "create" | "refresh") = dialect::peek(self.parser, 0)
            && !matches!(dialect::peek(self.parser, 1), "index" | "unique" | "schema" | "database")
        {
            let error = Error::unsupported(format_args!("EXPLAIN {}", word.to_uppercase()));
            return Err(error.with_hint("Explain the query itself."));
        }
        Ok(Tree::Explain(ExplainTree { options, statement: Box::new(self.plannable()?) }))
    }

    fn prepare(&mut self) -> Result<UtilityTree> {
        self.parser.next_token();
        let name = self.identifier()?;
        let mut types = Vec::new();
        if self.parser.consume_token(&Token::LParen) {
            types = self.checked(|parser| parser.parse_comma_separated(Parser::parse_data_type))?;
            self.expect(&Token::RParen)?;
        }
        if !self.accept("as") {
            return self.here();
        }
        let start = self.source.offset(self.parser.peek_token_ref().span.start);
        let stop = self.end.map_or(self.source.text().len(), |end| self.source.offset(end));
        self.plannable()?;
        let statement = self.source.text().get(start..stop).unwrap_or_default().trim_end().to_owned();
        Ok(UtilityTree::Prepare { name, types, statement })
    }

    fn execute(&mut self) -> Result<UtilityTree> {
        let (name, arguments) = super::session_commands::execute(self)?;
        Ok(UtilityTree::Execute { name, arguments })
    }

    fn deallocate(&mut self) -> Result<UtilityTree> {
        self.parser.next_token();
        self.accept("prepare");
        if self.accept("all") {
            return Ok(UtilityTree::Deallocate(None));
        }
        Ok(UtilityTree::Deallocate(Some(self.identifier()?)))
    }

    fn discard(&mut self) -> Result<UtilityTree> {
        self.parser.next_token();
        if self.accept("all") {
            return Ok(UtilityTree::Discard);
        }
        let kinds = [("plans", "DISCARD PLANS"), ("temp", "DISCARD TEMP"), ("temporary", "DISCARD TEMP")];
        match kinds.into_iter().find(|(word, _)| self.accept(word)) {
            Some((_, tag)) => Ok(UtilityTree::Accepted(tag)),
            None => self.here(),
        }
    }

    fn vacuum(&mut self) -> Result<UtilityTree> {
        self.parser.next_token();
        let (mut full, mut analyze, mut verbose) = (false, false, false);
        if self.parser.consume_token(&Token::LParen) {
            let options = self.options("VACUUM", VACUUM_OPTIONS)?;
            full = is_on(&options, "full");
            (analyze, verbose) = (is_on(&options, "analyze"), is_on(&options, "verbose"));
        } else {
            for word in ["full", "freeze", "verbose", "analyze", "analyse"] {
                let accepted = self.accept(word);
                full |= accepted && word == "full";
                analyze |= accepted && word.starts_with("analy");
                verbose |= accepted && word == "verbose";
            }
        }
        Ok(UtilityTree::Vacuum { full, tables: self.tables()?, analyze, verbose })
    }

    fn analyze(&mut self) -> Result<UtilityTree> {
        self.parser.next_token();
        let verbose = if self.parser.consume_token(&Token::LParen) {
            is_on(&self.options("ANALYZE", ANALYZE_OPTIONS)?, "verbose")
        } else {
            self.accept("verbose")
        };
        // MySQL's spelling.
        if self.accept("table") && self.parser.peek_token_ref().token == Token::EOF {
            return self.here();
        }
        Ok(UtilityTree::Analyze { tables: self.tables()?, verbose })
    }

    /// `name value, …)`, with the brackets open.
    fn options(&mut self, statement: &str, known: &[&str]) -> Result<Vec<(String, String)>> {
        let mut options = Vec::new();
        loop {
            let place = self.parser.peek_token_ref().span.start;
            let name = if self.accept("analyse") { "analyze".to_owned() } else { self.word()? };
            if MISSING_OPTIONS.iter().any(|(of, names)| *of == statement && names.split(' ').any(|it| it == name)) {
                let error = Error::unsupported(format_args!("the {statement} option {}", name.to_uppercase()));
                return Err(error.with_hint("Leave it out."));
            }
            if !known.contains(&name.as_str()) {
                let message = format!("unrecognized {statement} option \"{name}\"");
                return Err(Error::new(SqlState::SYNTAX_ERROR, message).with_position(self.source.position(place)));
            }
            let value = self.option_value(&name)?;
            options.push((name, value));
            if !self.parser.consume_token(&Token::Comma) {
                self.expect(&Token::RParen)?;
                return Ok(options);
            }
        }
    }

    /// The value of an option, where a Boolean is `true` or `false` however it is written.
    fn option_value(&mut self, name: &str) -> Result<String> {
        let is_number = matches!(self.parser.peek_token_ref().token, Token::Number(..));
        let value = match self.parser.peek_token_ref().token {
            Token::Comma | Token::RParen => None,
            _ => Some(self.option_word()?),
        };
        let requires = |what: &str| Err(Error::new(SqlState::SYNTAX_ERROR, format!("{name} requires {what}")));
        let is_on = match (name, value) {
            ("format", Some(value)) if ["text", "json", "xml", "yaml"].contains(&value.as_str()) => return Ok(value),
            ("format", Some(value)) => {
                let message = format!("unrecognized value for EXPLAIN option \"format\": \"{value}\"");
                return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint("Use text or json."));
            }
            ("format", None) => return requires("a parameter"),
            ("parallel", Some(value)) if is_number && value.parse::<u16>().is_ok() => return Ok(value),
            ("parallel", _) => return requires("an integer value"),
            ("index_cleanup", Some(value)) if value.eq_ignore_ascii_case("auto") => return Ok(value),
            (_, None) => true,
            (_, Some(value)) => match (value.to_ascii_lowercase().as_str(), is_number) {
                ("true" | "on", _) | ("1", true) => true,
                ("false" | "off", _) | ("0", true) => false,
                _ => return requires("a Boolean value"),
            },
        };
        Ok(is_on.to_string())
    }

    /// Table names with column lists, possibly none.
    fn tables(&mut self) -> Result<Vec<AnalyzeTree>> {
        let mut tables = Vec::new();
        if self.parser.peek_token_ref().token == Token::EOF {
            return Ok(tables);
        }
        loop {
            // There is no inheritance.
            self.accept("only");
            let (table, columns) = self.table_with_columns()?;
            tables.push(AnalyzeTree { table, columns });
            if !self.parser.consume_token(&Token::Comma) {
                return Ok(tables);
            }
        }
    }

    fn copy(&mut self) -> Result<Tree> {
        self.copy_statement().map(|copy| Tree::Copy(Box::new(copy)))
    }
}

/// Whether a Boolean option is given and true. Of several, the last counts.
fn is_on(options: &[(String, String)], option: &str) -> bool {
    options.iter().rfind(|(name, _)| name == option).is_some_and(|(_, value)| value == "true")
}

/// Small steps that the statements share.
impl<'p> Reader<'_, 'p> {
    pub(super) fn syntax(&self, error: sqlparser::parser::ParserError) -> Error {
        errors::syntax(self.source, self.parser, error)
    }

    /// A syntax error at the next token.
    pub(super) fn here<T>(&self) -> Result<T> {
        errors::here(self.source, self.parser)
    }

    pub(super) fn expect(&mut self, token: &Token) -> Result<()> {
        if self.parser.consume_token(token) { Ok(()) } else { self.here() }
    }

    /// Reads the word if it is the next token.
    pub(super) fn accept(&mut self, expected: &str) -> bool {
        let found = self.next_is(expected);
        if found {
            self.parser.next_token();
        }
        found
    }

    pub(super) fn next_is(&self, expected: &str) -> bool {
        matches!(&self.parser.peek_token_ref().token,
            Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(expected))
    }

    pub(super) fn expect_word(&mut self, expected: &str) -> Result<()> {
        if self.accept(expected) { Ok(()) } else { self.here() }
    }

    /// Any word, lower-cased unless it is quoted.
    pub(super) fn word(&mut self) -> Result<String> {
        match &self.parser.peek_token_ref().token {
            Token::Word(word) => {
                let quoted = word.quote_style.is_some();
                let text = if quoted { word.value.clone() } else { word.value.to_ascii_lowercase() };
                self.parser.next_token();
                Ok(text)
            }
            _ => self.here(),
        }
    }

    pub(super) fn identifier(&mut self) -> Result<String> {
        self.checked(Parser::parse_identifier).map(|identifier| crate::sql::names::fold(&identifier))
    }

    /// Lets `sqlparser` read something, and checks the names in it.
    pub(super) fn checked<T: ast::VisitMut>(
        &mut self,
        read: impl FnOnce(&mut Parser<'p>) -> dialect::Step<T>,
    ) -> Result<T> {
        let mut tree = read(self.parser).map_err(|error| self.syntax(error))?;
        self.dialect.check_names(self.parser, &mut tree).map_err(|error| self.syntax(error))?;
        Ok(tree)
    }

    /// `table [(columns)]`
    pub(super) fn table_with_columns(&mut self) -> Result<(ast::ObjectName, Vec<ast::Ident>)> {
        let table = self.checked(|parser| parser.parse_object_name(false))?;
        let mut columns = Vec::new();
        if self.parser.consume_token(&Token::LParen) {
            columns = self.checked(|parser| parser.parse_comma_separated(Parser::parse_identifier))?;
            self.expect(&Token::RParen)?;
        }
        Ok((table, columns))
    }

    /// The value of an option: a word, number or string.
    pub(super) fn option_word(&mut self) -> Result<String> {
        let negative = self.parser.consume_token(&Token::Minus);
        let text = match &self.parser.peek_token_ref().token {
            Token::Word(word) if word.quote_style.is_none() => word.value.to_ascii_lowercase(),
            Token::Word(word) => word.value.clone(),
            Token::Number(number, _) => number.clone(),
            Token::SingleQuotedString(text) => text.clone(),
            _ => return self.here(),
        };
        self.parser.next_token();
        Ok(if negative { format!("-{text}") } else { text })
    }
}
