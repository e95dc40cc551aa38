//! The transition tables of a trigger. Its function's statements get each as a parameter: an array of the table's rows, or the
//! number of the file to which they have spilled. Only `Generator::Unnest` can read the latter.

use super::{
    Binder,
    relation::Name,
    scope::{ScopeColumn, plain},
};
use crate::{
    error::Result,
    sql::{
        expr::Expr,
        plan::{Generator, expressions::column, logical::Logical},
    },
};

impl Binder<'_> {
    /// The rows and columns of the transition table of a name, if there is one.
    pub(super) fn transition_table(&mut self, name: &Name) -> Result<Option<(Logical, Vec<ScopeColumn>)>> {
        let number = self.source.variables.table(&name.name).filter(|_| name.schema.is_none());
        let Some((number, data_type)) =
            number.and_then(|number| Some((number, self.parameters.get(number).copied()??)))
        else {
            return Ok(None);
        };
        let generator = Generator::Unnest(Expr::Parameter { number, data_type });
        let rows = Logical::Generate { generator, types: vec![data_type.element()] };
        let (names, values): (Vec<String>, Vec<Expr>) =
            self.expand_row(column(0, data_type.element()), name.span)?.into_iter().unzip();
        let named = names.iter().zip(&values).enumerate();
        let columns = named.map(|(position, (name, value))| plain(name, position, value.data_type(), None)).collect();
        Ok(Some((rows.projected(values), columns)))
    }
}
