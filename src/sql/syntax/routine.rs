//! Statements about functions, procedures and triggers.

use super::name::QualifiedName;
use crate::catalog::{
    routine::{BodyForm, ParameterMode, RoutineLanguage, RoutineVolatility},
    trigger::Trigger,
};
use sqlparser::ast;

/// CREATE FUNCTION or CREATE PROCEDURE.
#[derive(Debug)]
pub struct CreateRoutine {
    pub name: QualifiedName,
    pub replaces: bool,
    pub is_procedure: bool,
    pub parameters: Vec<WrittenParameter>,
    pub result: Option<WrittenType>,
    pub returns_set: bool,
    pub language: RoutineLanguage,
    pub body: (BodyForm, String),
    pub options: RoutineOptions,
}

/// ALTER FUNCTION, PROCEDURE or ROUTINE with options.
#[derive(Debug)]
pub struct AlterRoutine {
    pub name: QualifiedName,
    /// `None` for ROUTINE.
    pub is_procedure: Option<bool>,
    pub parameters: Option<Vec<WrittenParameter>>,
    pub options: RoutineOptions,
}

/// A parameter as written.
#[derive(Clone, Debug)]
pub struct WrittenParameter {
    pub name: Option<String>,
    pub mode: ParameterMode,
    pub written: WrittenType,
    pub default: Option<String>,
}

/// A type in a signature.
#[derive(Clone, Debug)]
pub enum WrittenType {
    Named(String),
    /// `table.column%TYPE`
    Column(QualifiedName, String),
}

/// The options that both CREATE and ALTER take.
#[derive(Clone, Debug, Default)]
pub struct RoutineOptions {
    pub volatility: Option<RoutineVolatility>,
    pub is_strict: Option<bool>,
    pub is_security_definer: Option<bool>,
    pub is_leakproof: Option<bool>,
    pub parallel: Option<char>,
    pub cost: Option<f32>,
    pub rows: Option<f32>,
    pub settings: Vec<SettingClause>,
}

/// A SET or RESET clause.
#[derive(Clone, Debug)]
pub enum SettingClause {
    /// The text of the clause, which is also a statement.
    Statement(String),
    FromCurrent(String),
}

/// CREATE TRIGGER and CREATE CONSTRAINT TRIGGER.
#[derive(Debug)]
pub struct CreateTrigger {
    /// Without what has to be looked up: its oid, function, columns and condition.
    pub trigger: Trigger,
    pub replaces: bool,
    pub relation: QualifiedName,
    pub function: QualifiedName,
    pub columns: Vec<String>,
    pub condition: Option<String>,
}

/// A statement that runs a body. It is planned as a query whose only expression is the call.
#[derive(Clone, Debug)]
pub enum RoutineTree {
    Call(Box<ast::Function>),
    Do(String),
}

impl RoutineTree {
    /// The command tag.
    pub fn tag(&self) -> &'static str {
        match self {
            RoutineTree::Call(_) => "CALL",
            RoutineTree::Do(_) => "DO",
        }
    }
}
