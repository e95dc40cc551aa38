//! Window functions and their frames.

use super::{
    SortKey,
    expressions::{of_aggregate, of_aggregate_mut},
};
use crate::{
    base::types::DataType,
    sql::expr::{
        Aggregate, Expr,
        kinds::{COMPATIBLE, ELEMENT, FLOAT8, INT4, INT8},
        resolve::{Signature, signature},
    },
};

/// Calls that share PARTITION BY and ORDER BY. The input is sorted by both.
#[derive(Clone, Debug)]
pub struct Window {
    pub partition: Vec<SortKey>,
    pub order: Vec<SortKey>,
    /// Each adds one column.
    pub calls: Vec<WindowCall>,
}

/// One call with OVER.
#[derive(Clone, Debug)]
pub struct WindowCall {
    pub computed: Computed,
    pub frame: Frame,
    pub data_type: DataType,
}

/// What a call computes.
#[derive(Clone, Debug)]
pub enum Computed {
    /// With its arguments.
    Function(WindowFunction, Vec<Expr>),
    /// Without DISTINCT and ORDER BY.
    Aggregate(Aggregate),
}

/// The functions that need OVER.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WindowFunction {
    RowNumber,
    Rank,
    DenseRank,
    PercentRank,
    CumeDist,
    Ntile,
    Lag,
    Lead,
    FirstValue,
    LastValue,
    NthValue,
}

/// Every overload of a window function.
pub const SIGNATURES: &[Signature<WindowFunction>] = &[
    signature("row_number", WindowFunction::RowNumber, &[], INT8),
    signature("rank", WindowFunction::Rank, &[], INT8),
    signature("dense_rank", WindowFunction::DenseRank, &[], INT8),
    signature("percent_rank", WindowFunction::PercentRank, &[], FLOAT8),
    signature("cume_dist", WindowFunction::CumeDist, &[], FLOAT8),
    signature("ntile", WindowFunction::Ntile, &[INT4], INT4),
    signature("lag", WindowFunction::Lag, &[ELEMENT], ELEMENT),
    signature("lag", WindowFunction::Lag, &[ELEMENT, INT4], ELEMENT),
    signature("lag", WindowFunction::Lag, &[COMPATIBLE, INT4, COMPATIBLE], COMPATIBLE),
    signature("lead", WindowFunction::Lead, &[ELEMENT], ELEMENT),
    signature("lead", WindowFunction::Lead, &[ELEMENT, INT4], ELEMENT),
    signature("lead", WindowFunction::Lead, &[COMPATIBLE, INT4, COMPATIBLE], COMPATIBLE),
    signature("first_value", WindowFunction::FirstValue, &[ELEMENT], ELEMENT),
    signature("last_value", WindowFunction::LastValue, &[ELEMENT], ELEMENT),
    signature("nth_value", WindowFunction::NthValue, &[ELEMENT, INT4], ELEMENT),
];

/// The rows of its partition that a call looks at for one row.
#[derive(Clone, Debug)]
pub struct Frame {
    pub units: FrameUnits,
    pub start: FrameBound,
    pub end: FrameBound,
    pub exclusion: Exclusion,
    /// For RANGE with an offset: the sort key, in the type that offsets are added in.
    pub range_key: Option<SortKey>,
}

/// What the offsets of a frame count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameUnits {
    Rows,
    Range,
    Groups,
}

/// One end of a frame.
#[derive(Clone, Debug)]
pub enum FrameBound {
    /// That end of the partition.
    Unbounded,
    CurrentRow,
    /// The offset reads no column.
    Preceding(Expr),
    Following(Expr),
}

/// The rows that EXCLUDE takes out of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exclusion {
    NoOthers,
    CurrentRow,
    Group,
    Ties,
}

impl Default for Frame {
    /// From the start of the partition to the last peer of the row.
    fn default() -> Frame {
        Frame {
            units: FrameUnits::Range,
            start: FrameBound::Unbounded,
            end: FrameBound::CurrentRow,
            exclusion: Exclusion::NoOthers,
            range_key: None,
        }
    }
}

impl FrameBound {
    /// How far it is from the current row.
    pub fn offset(&self) -> Option<&Expr> {
        match self {
            FrameBound::Preceding(offset) | FrameBound::Following(offset) => Some(offset),
            FrameBound::Unbounded | FrameBound::CurrentRow => None,
        }
    }

    fn offset_mut(&mut self) -> Option<&mut Expr> {
        match self {
            FrameBound::Preceding(offset) | FrameBound::Following(offset) => Some(offset),
            FrameBound::Unbounded | FrameBound::CurrentRow => None,
        }
    }
}

impl WindowFunction {
    /// Its name in SQL.
    pub fn name(self) -> &'static str {
        SIGNATURES.iter().find(|signature| signature.function == self).map_or("", |signature| signature.name)
    }
}

impl WindowCall {
    /// The expressions that are evaluated for each row, to be changed.
    pub fn inputs_mut(&mut self) -> Vec<&mut Expr> {
        let range_key = self.frame.range_key.as_mut().map(|key| &mut key.expression);
        self.computed.arguments_mut().into_iter().chain(range_key).collect()
    }
}

impl Computed {
    /// Its arguments, and the FILTER of an aggregate.
    pub fn arguments(&self) -> Vec<&Expr> {
        match self {
            Computed::Function(_, arguments) => arguments.iter().collect(),
            Computed::Aggregate(aggregate) => of_aggregate(aggregate).collect(),
        }
    }

    fn arguments_mut(&mut self) -> Vec<&mut Expr> {
        match self {
            Computed::Function(_, arguments) => arguments.iter_mut().collect(),
            Computed::Aggregate(aggregate) => of_aggregate_mut(aggregate).collect(),
        }
    }
}

impl Window {
    /// Its expressions, all over the input.
    pub fn expressions(&self) -> Vec<&Expr> {
        let mut all: Vec<&Expr> = self.partition.iter().chain(&self.order).map(|key| &key.expression).collect();
        for WindowCall { computed, frame, .. } in &self.calls {
            all.extend(computed.arguments());
            all.extend(frame.range_key.as_ref().map(|key| &key.expression));
            all.extend(frame.start.offset().into_iter().chain(frame.end.offset()));
        }
        all
    }

    /// The same, to be changed.
    pub fn expressions_mut(&mut self) -> Vec<&mut Expr> {
        let keys = self.partition.iter_mut().chain(&mut self.order);
        let mut all: Vec<&mut Expr> = keys.map(|key| &mut key.expression).collect();
        for WindowCall { computed, frame, .. } in &mut self.calls {
            all.extend(computed.arguments_mut());
            all.extend(frame.range_key.as_mut().map(|key| &mut key.expression));
            all.extend(frame.start.offset_mut().into_iter().chain(frame.end.offset_mut()));
        }
        all
    }
}
