//! The options of a regular expression, given as flags of a function or as `(?…)` at the start of the pattern.

use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
};

/// The syntax that a pattern is written in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Flavor {
    #[default]
    Advanced,
    /// POSIX extended.
    Extended,
    /// POSIX basic.
    Basic,
    /// Every character stands for itself.
    Literal,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Options {
    pub flavor: Flavor,
    pub ignore_case: bool,
    /// Characters outside ASCII have a case and belong to classes.
    pub unicode: bool,
    /// `.` and `[^…]` do not match a newline.
    pub newline_stops: bool,
    /// `^` and `$` also match at each newline.
    pub newline_anchors: bool,
    /// White space and `#` comments in the pattern are skipped.
    pub expanded: bool,
}

impl Options {
    /// Reads the flags argument of a function. `g` is left to the caller.
    pub fn from_flags(flags: &str) -> Result<Options> {
        let mut options = Options::default();
        for flag in flags.chars().filter(|&flag| flag != 'g') {
            // In PostgreSQL the flag `e`, unlike the embedded option, selects the basic syntax.
            if !options.set(if flag == 'e' { 'b' } else { flag }) {
                let message = format!("invalid regular expression option: \"{flag}\"");
                return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
            }
        }
        Ok(options)
    }

    /// Applies an option letter; false if there is no such option.
    pub fn set(&mut self, letter: char) -> bool {
        match letter {
            'b' => self.flavor = Flavor::Basic,
            'e' => self.flavor = Flavor::Extended,
            'q' => self.flavor = Flavor::Literal,
            'c' | 'i' => self.ignore_case = letter == 'i',
            't' | 'x' => self.expanded = letter == 'x',
            'm' | 'n' | 'p' | 's' | 'w' => {
                self.newline_stops = matches!(letter, 'm' | 'n' | 'p');
                self.newline_anchors = matches!(letter, 'm' | 'n' | 'w');
            }
            _ => return false,
        }
        true
    }
}
