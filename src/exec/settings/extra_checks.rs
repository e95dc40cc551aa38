//! The checks that `plpgsql.extra_errors` and `plpgsql.extra_warnings` ask for.

/// The names of these settings.
pub const EXTRA_ERRORS: &str = "plpgsql.extra_errors";
pub const EXTRA_WARNINGS: &str = "plpgsql.extra_warnings";

/// One of the checks.
#[derive(Clone, Copy, Debug)]
pub enum ExtraCheck {
    ShadowedVariables,
    StrictMultiAssignment,
    TooManyRows,
}

/// In the order of [`ExtraCheck`].
pub(super) const NAMES: [&str; 3] = ["shadowed_variables", "strict_multi_assignment", "too_many_rows"];

/// The value of either setting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExtraChecks([bool; 3]);

impl ExtraChecks {
    /// Reads `all`, `none` or a list of checks.
    pub fn parse(value: &str) -> Option<ExtraChecks> {
        let words = super::schema_names(value)?;
        if let [word] = &words[..]
            && (word == "all" || word == "none")
        {
            return Some(ExtraChecks([word == "all"; 3]));
        }
        let are_known = words.iter().all(|word| NAMES.contains(&word.as_str()));
        are_known.then(|| ExtraChecks(NAMES.map(|name| words.iter().any(|word| word == name))))
    }

    /// Whether it asks for a check.
    #[inline]
    pub fn has(self, check: ExtraCheck) -> bool {
        self.0[check as usize]
    }
}
