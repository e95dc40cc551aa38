//! The options of databases and collations that choose a locale.

use super::name::QualifiedName;

/// CREATE COLLATION.
#[derive(Debug)]
pub struct CreateCollation {
    pub name: QualifiedName,
    pub if_not_exists: bool,
    /// The collation of `FROM`, in place of options.
    pub copied: Option<QualifiedName>,
    pub locale: LocaleOptions,
}

/// The options of CREATE DATABASE that have an effect. `None` is DEFAULT.
#[derive(Clone, Debug, Default)]
pub struct DatabaseOptions {
    pub owner: Option<String>,
    pub defaults: Option<String>,
    pub locale: LocaleOptions,
}

/// A locale as it is written.
#[derive(Clone, Debug, Default)]
pub struct LocaleOptions {
    pub provider: Option<String>,
    /// LOCALE, which stands for those of the following that are left out.
    pub locale: Option<String>,
    pub collate: Option<String>,
    pub ctype: Option<String>,
    pub icu_locale: Option<String>,
    pub builtin_locale: Option<String>,
}
