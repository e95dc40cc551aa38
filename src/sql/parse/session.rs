//! SET, SHOW, RESET and the transaction statements.

use super::utility::Reader;
use crate::{
    base::{sqlstate::SqlState, text, types::DataType},
    error::{Error, Result},
    sql::syntax::utility::{Isolation, SetScope, SettingValue, TransactionModes, UtilityTree},
};
use sqlparser::tokenizer::Token;

impl Reader<'_, '_> {
    pub(super) fn set(&mut self) -> Result<UtilityTree> {
        self.parser.next_token();
        let scope = if self.accept_keyword("local") { SetScope::Local } else { SetScope::Session };
        // SESSION may be the scope, the first word of what is set, or stand for both in turn.
        let has_scope = scope == SetScope::Session && self.accept_keyword("session");
        if self.accept_keyword("session") || has_scope {
            if self.accept_keyword("characteristics") {
                for word in ["as", "transaction"] {
                    self.expect_word(word)?;
                }
                return Ok(UtilityTree::SetTransaction { session: true, modes: self.some_modes()? });
            }
            if self.next_is("authorization") {
                return self.set_role(scope, "session_authorization");
            }
        }
        if self.accept_keyword("transaction") {
            if self.accept("snapshot") {
                return self.string().map(UtilityTree::SetSnapshot);
            }
            return Ok(UtilityTree::SetTransaction { session: false, modes: self.some_modes()? });
        }
        if self.is_keyword("role") {
            return self.set_role(scope, "role");
        }
        if self.accept_keyword("time") {
            self.expect_word("zone")?;
            return self.set_time_zone(scope);
        }
        if self.accept_keyword("names") {
            let value = self.setting_values()?;
            return Ok(UtilityTree::Set { scope, name: "client_encoding".to_owned(), value });
        }
        if self.accept_keyword("schema") {
            let value = self.setting_values()?;
            return Ok(UtilityTree::Set { scope, name: "search_path".to_owned(), value });
        }
        if self.accept_all(&["xml", "option"]) {
            return Ok(UtilityTree::Set { scope, name: "xmloption".to_owned(), value: self.setting_values()? });
        }
        let name = self.setting_name()?;
        if self.next_are(&["from", "current"]) {
            return Err(Error::unsupported("SET … FROM CURRENT outside of a definition").with_hint("Give the value."));
        }
        if !self.parser.consume_token(&Token::Eq) && !self.accept("to") {
            return self.here();
        }
        let value = self.setting_values()?;
        Ok(UtilityTree::Set { scope, name, value })
    }

    /// Whether a word comes next as a keyword, and not as the name of a setting or the first part of one.
    fn is_keyword(&self, word: &str) -> bool {
        let is_name = match &self.parser.peek_nth_token_ref(1).token {
            Token::Period | Token::Eq => true,
            Token::Word(next) => next.quote_style.is_none() && next.value.eq_ignore_ascii_case("to"),
            _ => false,
        };
        self.next_is(word) && !is_name
    }

    fn accept_keyword(&mut self, word: &str) -> bool {
        self.is_keyword(word) && self.accept(word)
    }

    fn set_role(&mut self, scope: SetScope, name: &str) -> Result<UtilityTree> {
        self.parser.next_token();
        let value = self.setting_values()?;
        Ok(UtilityTree::Set { scope, name: name.to_owned(), value })
    }

    fn set_time_zone(&mut self, scope: SetScope) -> Result<UtilityTree> {
        let name = "timezone".to_owned();
        if self.accept("local") || self.accept("default") {
            return Ok(UtilityTree::Set { scope, name, value: None });
        }
        if self.accept("interval") {
            let value = SettingValue::Text(self.zone_interval()?);
            return Ok(UtilityTree::Set { scope, name, value: Some(vec![value]) });
        }
        let value = self.setting_values()?;
        Ok(UtilityTree::Set { scope, name, value })
    }

    /// What follows SET TIME ZONE INTERVAL, in the form that the setting takes.
    fn zone_interval(&mut self) -> Result<String> {
        let written = self.option_word()?;
        let mut fields = None;
        if self.accept("hour") {
            fields = Some("hour");
            if self.accept("to") {
                self.expect_word("minute")?;
                fields = Some("hour to minute");
            }
        }
        let at_end = self.parser.peek_token_ref().token == Token::EOF;
        let Some(data_type) = DataType::interval(fields, None).filter(|_| at_end) else {
            return Err(Error::new(SqlState::SYNTAX_ERROR, "time zone interval must be HOUR or HOUR TO MINUTE"));
        };
        Ok(format!("INTERVAL '{}'", text::to_text(&text::parse(&written, data_type)?, data_type)))
    }

    /// `name` or `prefix.name`, lower-cased.
    pub(super) fn setting_name(&mut self) -> Result<String> {
        let mut name = self.word()?.to_ascii_lowercase();
        while self.parser.consume_token(&Token::Period) {
            name.push('.');
            name.push_str(&self.word()?.to_ascii_lowercase());
        }
        Ok(name)
    }

    fn setting_values(&mut self) -> Result<Option<Vec<SettingValue>>> {
        if self.accept("default") {
            return Ok(None);
        }
        let mut values = vec![self.setting_value()?];
        while self.parser.consume_token(&Token::Comma) {
            values.push(self.setting_value()?);
        }
        Ok(Some(values))
    }

    fn setting_value(&mut self) -> Result<SettingValue> {
        let sign = if self.parser.consume_token(&Token::Minus) {
            "-"
        } else {
            let _ = self.parser.consume_token(&Token::Plus);
            ""
        };
        let value = match &self.parser.peek_token_ref().token {
            Token::Word(word) if word.quote_style.is_none() => SettingValue::Word(word.value.to_ascii_lowercase()),
            Token::Word(word) => SettingValue::Word(word.value.clone()),
            Token::Number(number, _) => SettingValue::Number(format!("{sign}{number}")),
            Token::SingleQuotedString(text)
            | Token::EscapedStringLiteral(text)
            | Token::UnicodeStringLiteral(text)
            | Token::NationalStringLiteral(text) => SettingValue::Text(text.clone()),
            Token::DollarQuotedString(text) => SettingValue::Text(text.value.clone()),
            _ => return self.here(),
        };
        if !sign.is_empty() && !matches!(value, SettingValue::Number(_)) {
            return self.here();
        }
        self.parser.next_token();
        Ok(value)
    }

    pub(super) fn show(&mut self) -> Result<UtilityTree> {
        self.parser.next_token();
        if self.accept_keyword("databases") {
            return Ok(UtilityTree::ShowDatabases);
        }
        if self.accept_keyword("tables") {
            let schema = if self.accept("from") { Some(self.identifier()?) } else { None };
            return Ok(UtilityTree::ShowTables { schema });
        }
        if self.accept_keyword("create") {
            self.expect_word("table")?;
            return self.checked(|parser| parser.parse_object_name(false)).map(UtilityTree::ShowCreateTable);
        }
        self.shown().map(UtilityTree::Show)
    }

    pub(super) fn reset(&mut self) -> Result<UtilityTree> {
        self.parser.next_token();
        self.shown().map(UtilityTree::Reset)
    }

    fn shown(&mut self) -> Result<Option<String>> {
        if self.accept("all") {
            return Ok(None);
        }
        let name = if self.accept_keyword("time") {
            self.expect_word("zone")?;
            "timezone".to_owned()
        } else if self.accept_keyword("transaction") {
            self.expect_word("isolation")?;
            self.expect_word("level")?;
            "transaction_isolation".to_owned()
        } else if self.accept_keyword("session") {
            self.expect_word("authorization")?;
            "session_authorization".to_owned()
        } else {
            self.setting_name()?
        };
        Ok(Some(name))
    }

    pub(super) fn begin(&mut self, start: bool) -> Result<UtilityTree> {
        self.parser.next_token();
        if start {
            self.expect_word("transaction")?;
        } else if !self.accept("transaction") {
            self.accept("work");
        }
        Ok(UtilityTree::Begin { modes: self.modes()?, tag: if start { "START TRANSACTION" } else { "BEGIN" } })
    }

    pub(super) fn is_rollback_to(&self) -> bool {
        let word = |n: usize| match &self.parser.peek_nth_token(n).token {
            Token::Word(word) => word.value.to_ascii_lowercase(),
            _ => String::new(),
        };
        word(1) == "to" || (matches!(word(1).as_str(), "work" | "transaction") && word(2) == "to")
    }

    /// COMMIT, END, ROLLBACK and ABORT.
    pub(super) fn end_transaction(&mut self, commit: bool) -> Result<UtilityTree> {
        self.parser.next_token();
        if self.accept("prepared") {
            return Err(Error::unsupported(if commit { "COMMIT PREPARED" } else { "ROLLBACK PREPARED" }));
        }
        if !self.accept("work") {
            self.accept("transaction");
        }
        let mut chain = false;
        if self.accept("and") {
            chain = !self.accept("no");
            self.expect_word("chain")?;
        }
        Ok(if commit { UtilityTree::Commit { chain } } else { UtilityTree::Rollback { chain } })
    }

    /// At least one mode.
    fn some_modes(&mut self) -> Result<TransactionModes> {
        if self.parser.peek_token_ref().token == Token::EOF { self.here() } else { self.modes() }
    }

    /// Transaction modes, separated by commas or nothing. Of two of a kind the later one holds.
    fn modes(&mut self) -> Result<TransactionModes> {
        let (mut modes, mut after_comma) = (TransactionModes::default(), false);
        loop {
            if self.accept("isolation") {
                self.expect_word("level")?;
                modes.isolation = Some(self.isolation()?);
            } else if self.accept("read") {
                let only = self.accept("only");
                if !only {
                    self.expect_word("write")?;
                }
                modes.read_only = Some(only);
            } else if self.accept("not") {
                self.expect_word("deferrable")?;
                modes.deferrable = Some(false);
            } else if self.accept("deferrable") {
                modes.deferrable = Some(true);
            } else {
                return if after_comma { self.here() } else { Ok(modes) };
            }
            after_comma = self.parser.consume_token(&Token::Comma);
        }
    }

    fn isolation(&mut self) -> Result<Isolation> {
        if self.accept("serializable") {
            return Ok(Isolation::Serializable);
        }
        if self.accept("repeatable") {
            self.expect_word("read")?;
            return Ok(Isolation::RepeatableRead);
        }
        self.expect_word("read")?;
        if self.accept("committed") {
            return Ok(Isolation::ReadCommitted);
        }
        self.expect_word("uncommitted")?;
        Ok(Isolation::ReadUncommitted)
    }
}

/// The text of a setting. Names of schemas are quoted where they must be; all else is as written.
pub(in crate::sql) fn setting_text(name: &str, values: &[SettingValue]) -> Result<String> {
    if values.len() > 1 && !matches!(name, "search_path" | "datestyle") {
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("SET {name} takes only one argument"))
            .with_hint("Put the whole value in single quotes."));
    }
    let written = values.iter().map(|value| match value {
        SettingValue::Text(text) | SettingValue::Word(text) if name == "search_path" => crate::sql::names::quote(text),
        SettingValue::Text(text) | SettingValue::Word(text) | SettingValue::Number(text) => text.clone(),
    });
    Ok(written.collect::<Vec<_>>().join(", "))
}
