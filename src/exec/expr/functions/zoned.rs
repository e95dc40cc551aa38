//! `date_add` and `date_subtract`, which count days and months in a given time zone.

use super::{Call, text};
use crate::{
    base::{datetime::Zone, text::Style, value::Value},
    error::Result,
    sql::expr::{
        Context, Expr, SessionFacts, constant,
        function::Function,
        kinds::{INTERVAL, TEXT, TIMESTAMPTZ},
        registry::{Entry, scalar},
        resolve::Slot,
    },
};

const ARGUMENTS: &[Slot] = &[TIMESTAMPTZ, INTERVAL, TEXT];

pub(crate) const ENTRIES: &[Entry] = &[
    scalar("date_add", ARGUMENTS, TIMESTAMPTZ, |call, it| shifted(call, it, Function::Add))
        .optional(1)
        .stable()
        .overridable(),
    scalar("date_subtract", ARGUMENTS, TIMESTAMPTZ, |call, it| shifted(call, it, Function::Subtract))
        .optional(1)
        .stable()
        .overridable(),
];

fn shifted(call: &Call<'_>, values: &[Value], function: Function) -> Result<Value> {
    let literal = |place: usize| Expr::Literal { value: values[place].clone(), data_type: call.types[place] };
    let shifted = Expr::Call { function, arguments: vec![literal(0), literal(1)], data_type: call.result };
    if values.len() < ARGUMENTS.len() {
        return constant(&shifted, call.context);
    }
    let style = Style { zone: Zone::parse(text(values, 2)?)?, ..Style::default() };
    constant(&shifted, &Context::of(SessionFacts { style, ..SessionFacts::default() }.into()))
}
