//! Aggregates of pairs of numbers: covariance, correlation and linear regression. The first argument is `y`, the second `x`.

use crate::{
    base::value::Value,
    error::Result,
    sql::expr::{
        kinds::{FLOAT8, INT8},
        registry::{AggregateKernel, Entry, aggregate},
    },
};

/// An aggregate that is NULL without rows, and otherwise a function of the [`Sums`].
macro_rules! of_sums {
    ($name:literal, |$sums:ident| $result:expr) => {
        aggregate(
            $name,
            &[FLOAT8, FLOAT8],
            FLOAT8,
            AggregateKernel {
                step: add,
                finish: |state, _| Ok(Sums::read(state).and_then(|$sums| $result).map_or(Value::Null, Value::Float8)),
            },
        )
    };
}

pub(crate) const ENTRIES: &[Entry] = &[
    aggregate(
        "regr_count",
        &[FLOAT8, FLOAT8],
        INT8,
        AggregateKernel {
            step: add,
            finish: |state, _| Ok(Value::Int8(Sums::read(state).map_or(0, |sums| sums.count as i64))),
        },
    ),
    of_sums!("regr_avgx", |it| Some(it.x / it.count)),
    of_sums!("regr_avgy", |it| Some(it.y / it.count)),
    of_sums!("regr_sxx", |it| Some(it.xx)),
    of_sums!("regr_syy", |it| Some(it.yy)),
    of_sums!("regr_sxy", |it| Some(it.xy)),
    of_sums!("regr_slope", |it| (it.xx != 0.0).then(|| it.xy / it.xx)),
    of_sums!("regr_intercept", |it| (it.xx != 0.0).then(|| (it.y - it.x * it.xy / it.xx) / it.count)),
    of_sums!("regr_r2", |it| (it.xx != 0.0).then(|| if it.yy == 0.0 { 1.0 } else { it.xy * it.xy / (it.xx * it.yy) })),
    of_sums!("covar_pop", |it| Some(it.xy / it.count)),
    of_sums!("covar_samp", |it| (it.count > 1.0).then(|| it.xy / (it.count - 1.0))),
    of_sums!("corr", |it| (it.xx != 0.0 && it.yy != 0.0).then(|| it.xy / (it.xx * it.yy).sqrt())),
];

/// The sums of the values, and of the products of their distances from the means.
#[derive(Default)]
struct Sums {
    count: f64,
    x: f64,
    y: f64,
    xx: f64,
    yy: f64,
    xy: f64,
}

impl Sums {
    fn read(state: &[Value]) -> Option<Sums> {
        use Value::Float8 as F;
        let [F(count), F(x), F(y), F(xx), F(yy), F(xy)] = *state else { return None };
        Some(Sums { count, x, y, xx, yy, xy })
    }
}

/// The update of Youngs and Cramer, which loses few digits when the values are large and close together.
fn add(state: &mut Vec<Value>, arguments: &[Value]) -> Result<()> {
    let [Value::Float8(y), Value::Float8(x)] = *arguments else { return Ok(()) };
    let old = Sums::read(state).unwrap_or_default();
    let (count, sum_x, sum_y) = (old.count + 1.0, old.x + x, old.y + y);
    // For the first row these are 0, or NaN if the value is not finite.
    let (distance_x, distance_y) = (x * count - sum_x, y * count - sum_y);
    let scale = 1.0 / (count * old.count.max(1.0));
    let (xx, yy) = (old.xx + distance_x * distance_x * scale, old.yy + distance_y * distance_y * scale);
    state.clear();
    state.extend([count, sum_x, sum_y, xx, yy, old.xy + distance_x * distance_y * scale].map(Value::Float8));
    Ok(())
}
