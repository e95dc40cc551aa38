//! The descriptor of a user's function or procedure.

use super::{Dependency, DependencyKind, Meanings, StoredSql};
use crate::base::{ids::SchemaId, types::DeclaredType};
use serde::{Deserialize, Serialize};

/// A function or procedure.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Routine {
    pub oid: u32,
    pub schema: SchemaId,
    pub name: String,
    pub is_procedure: bool,
    pub language: RoutineLanguage,
    /// In the order of their declaration, with the columns of RETURNS TABLE last.
    pub parameters: Vec<RoutineParameter>,
    pub result: DeclaredType,
    pub returns_set: bool,
    /// The text that was given after AS, or the statements of a SQL-standard body.
    pub body: String,
    pub body_form: BodyForm,
    pub volatility: RoutineVolatility,
    pub is_strict: bool,
    pub is_security_definer: bool,
    pub is_leakproof: bool,
    /// As `pg_proc.proparallel`: `s`, `r` or `u`.
    pub parallel: char,
    pub cost: Option<f32>,
    pub rows: Option<f32>,
    /// Names and values of the settings that hold while it runs.
    pub settings: Vec<(String, String)>,
    /// Oids of the objects that a SQL-standard body names.
    pub uses: Vec<u32>,
    /// What the names of a SQL-standard body meant when it was stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub meanings: Option<Meanings>,
}

/// The language of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RoutineLanguage {
    Sql,
    PlPgSql,
}

/// How a body was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BodyForm {
    /// `AS '…'`.
    Quoted,
    /// `RETURN …`; the body is the expression.
    Return,
    /// `BEGIN ATOMIC … END`; the body is the statements in between.
    Atomic,
}

/// What a function promises about its results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RoutineVolatility {
    Immutable,
    Stable,
    Volatile,
}

/// A parameter of a routine.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RoutineParameter {
    pub name: Option<String>,
    pub mode: ParameterMode,
    pub declared: DeclaredType,
    /// Old releases have stored it without meanings, as a string.
    pub default: Option<StoredSql>,
}

/// In which direction a parameter passes values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ParameterMode {
    In,
    Out,
    InOut,
    Variadic,
    /// A column of RETURNS TABLE.
    Table,
}

impl RoutineLanguage {
    /// Its name in SQL.
    pub fn name(self) -> &'static str {
        match self {
            RoutineLanguage::Sql => "sql",
            RoutineLanguage::PlPgSql => "plpgsql",
        }
    }
}

impl ParameterMode {
    /// Whether the caller of a function gives a value.
    pub fn is_input(self) -> bool {
        matches!(self, ParameterMode::In | ParameterMode::InOut | ParameterMode::Variadic)
    }

    /// Whether it is part of the result.
    pub fn is_output(self) -> bool {
        matches!(self, ParameterMode::Out | ParameterMode::InOut | ParameterMode::Table)
    }
}

impl Routine {
    /// The same with a record of what the names of its body mean.
    pub fn with_meanings(self, meanings: Meanings) -> Routine {
        let mut uses: Vec<u32> = meanings.uses.iter().map(|used| used.oid).filter(|oid| *oid != self.oid).collect();
        uses.dedup();
        Routine { uses, meanings: Some(meanings), ..self }
    }

    /// A function without an oid or parameters, and with the default options.
    pub fn new(
        schema: SchemaId,
        name: String,
        language: RoutineLanguage,
        (body_form, body): (BodyForm, String),
        result: DeclaredType,
    ) -> Routine {
        Routine {
            oid: 0,
            schema,
            name,
            is_procedure: false,
            language,
            parameters: Vec::new(),
            result,
            returns_set: false,
            body,
            body_form,
            volatility: RoutineVolatility::Volatile,
            is_strict: false,
            is_security_definer: false,
            is_leakproof: false,
            parallel: 'u',
            cost: None,
            rows: None,
            settings: Vec::new(),
            uses: Vec::new(),
            meanings: None,
        }
    }

    /// Its types, and what its defaults and a SQL-standard body name.
    pub fn dependencies(&self) -> Vec<Dependency> {
        let types = self.parameters.iter().map(|parameter| parameter.declared).chain([self.result]);
        let oids = types.filter_map(|declared| declared.dependency()).chain(self.uses.iter().copied());
        let named = self.all_meanings().flat_map(|meanings| &meanings.uses).filter(|on| on.oid != self.oid);
        oids.map(Dependency::normal).chain(named.map(|&on| Dependency { on, kind: DependencyKind::Normal })).collect()
    }

    /// Those of its defaults and its body.
    pub fn all_meanings(&self) -> impl Iterator<Item = &Meanings> {
        self.parameters.iter().flat_map(|parameter| &parameter.default).map(StoredSql::meanings).chain(&self.meanings)
    }

    /// The parameters that tell it from other routines of its name.
    pub fn inputs(&self) -> impl Iterator<Item = &RoutineParameter> {
        self.parameters.iter().filter(|parameter| parameter.mode.is_input())
    }

    /// The parameters that make up its result.
    pub fn outputs(&self) -> impl Iterator<Item = &RoutineParameter> {
        self.parameters.iter().filter(|parameter| parameter.mode.is_output())
    }

    /// The type oids of its inputs, as in `pg_proc.proargtypes`.
    pub fn signature(&self) -> Vec<u32> {
        self.inputs().map(|parameter| parameter.declared.oid()).collect()
    }
}
