//! The forms of window functions.

use super::form::{choice, record};
use crate::sql::plan::window::{
    Computed, Exclusion, Frame, FrameBound, FrameUnits, Window, WindowCall, WindowFunction,
};

record!(Window { partition, order, calls });
record!(WindowCall { computed, frame, data_type });
record!(Frame { units, start, end, exclusion, range_key });

choice!(Computed, "window call":
    1 Function(function, arguments),
    2 Aggregate(aggregate),
);

choice!(WindowFunction, "window function":
    1 RowNumber,
    2 Rank,
    3 DenseRank,
    4 PercentRank,
    5 CumeDist,
    6 Ntile,
    7 Lag,
    8 Lead,
    9 FirstValue,
    10 LastValue,
    11 NthValue,
);

choice!(FrameUnits, "unit of a frame":
    1 Rows,
    2 Range,
    3 Groups,
);

choice!(FrameBound, "bound of a frame":
    1 Unbounded,
    2 CurrentRow,
    3 Preceding(offset),
    4 Following(offset),
);

choice!(Exclusion, "exclusion of a frame":
    1 NoOthers,
    2 CurrentRow,
    3 Group,
    4 Ties,
);
