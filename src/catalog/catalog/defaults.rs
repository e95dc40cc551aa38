//! The defaults and the locale of a database, and the row that says which defaults new databases get.

use super::{Catalog, Database, Table, objects::Entry};
use crate::base::types::TextRules;
use serde::{Deserialize, Serialize};

/// How a database behaves where its users have not chosen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Defaults {
    /// `REPEATABLE READ`, the locale `C`, and sequences that each node draws from by itself.
    #[default]
    Distdb,
    /// `READ COMMITTED`, the locale `C.UTF-8`, and sequences that increase across nodes.
    Postgres,
}

impl Defaults {
    /// The value of `--defaults`, and of the option of CREATE DATABASE.
    pub fn name(self) -> &'static str {
        match self {
            Defaults::Distdb => "distdb",
            Defaults::Postgres => "postgres",
        }
    }

    /// The inverse of [`Defaults::name`], in any case.
    pub fn named(name: &str) -> Option<Defaults> {
        [Defaults::Distdb, Defaults::Postgres].into_iter().find(|it| it.name().eq_ignore_ascii_case(name))
    }

    /// The locale of a database that names none.
    pub fn locale(self) -> Locale {
        let (name, rules) = match self {
            Defaults::Distdb => ("C", TextRules::default()),
            Defaults::Postgres => ("C.UTF-8", TextRules::UNICODE),
        };
        Locale { provider: Provider::Libc, collate: name.into(), ctype: name.into(), name: None, rules }
    }
}

/// A value of `--defaults`, or of the option of CREATE DATABASE. Released programs may match [`Defaults`] exhaustively, so that
/// cannot get a variant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Preset {
    #[default]
    Distdb,
    Postgres,
    /// PostgreSQL's defaults, and `partitioning = 'auto'` for new Raft tables.
    Scalable,
}

impl Preset {
    /// That of a new server, or a new cluster of them, that is started without `--defaults`.
    pub const OF_SERVERS: Preset = Preset::Scalable;

    /// The one that a database or a configuration describes.
    pub fn of(defaults: Defaults, is_scalable: bool) -> Preset {
        match defaults {
            Defaults::Distdb => Preset::Distdb,
            Defaults::Postgres if is_scalable => Preset::Scalable,
            Defaults::Postgres => Preset::Postgres,
        }
    }

    /// What it says apart from partitioning.
    pub fn defaults(self) -> Defaults {
        if self == Preset::Distdb { Defaults::Distdb } else { Defaults::Postgres }
    }

    /// As users write it.
    pub fn name(self) -> &'static str {
        if self == Preset::Scalable { "scalable" } else { self.defaults().name() }
    }

    /// The inverse of [`Preset::name`], in any case.
    pub fn named(name: &str) -> Option<Preset> {
        [Preset::Distdb, Preset::Postgres, Preset::Scalable].into_iter().find(|it| it.name().eq_ignore_ascii_case(name))
    }
}

/// Whose names of locales apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Provider {
    Libc,
    Icu,
    Builtin,
}

impl Provider {
    /// Its name in SQL. The system catalogs show [`Provider::code`].
    pub fn name(self) -> &'static str {
        match self {
            Provider::Libc => "libc",
            Provider::Icu => "icu",
            Provider::Builtin => "builtin",
        }
    }

    /// `datlocprovider` and `collprovider`.
    pub fn code(self) -> char {
        match self {
            Provider::Libc => 'c',
            Provider::Icu => 'i',
            Provider::Builtin => 'b',
        }
    }
}

/// A locale as it was declared, and what it means.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Locale {
    pub provider: Provider,
    /// `LC_COLLATE` and `LC_CTYPE`. They decide the rules only with [`Provider::Libc`].
    pub collate: String,
    pub ctype: String,
    /// The locale of another provider.
    pub name: Option<String>,
    pub rules: TextRules,
}

/// The row of a catalog that has needed the feature `postgres_defaults`. Builds without it refuse the row, and so the catalog.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DefaultsRow {
    /// What `--defaults` has said, or what a node has assumed without it.
    pub chosen: Option<Preset>,
    /// No flag has named them, so they yield to the flag while nothing has been created, and to a restored backup's.
    #[serde(default, skip_serializing_if = "crate::base::modes::is_default")]
    pub is_assumed: bool,
}

impl DefaultsRow {
    /// Whether a user has asked for these defaults.
    pub fn is_given(&self) -> bool {
        self.chosen.is_some() && !self.is_assumed
    }
}

/// Why a starting node wants certain defaults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice {
    /// Its flag names them.
    Given,
    /// Its flag names them, but it joins a running cluster, and so only compares.
    Expected,
    /// It founds a database, and has no flag.
    Assumed,
}

impl Database {
    /// This database with other defaults and another locale.
    pub fn with_locale(self, preset: Preset, locale: Locale) -> Database {
        let is_c = locale.provider == Provider::Libc && locale.rules == TextRules::default();
        let (defaults, is_scalable) = (preset.defaults(), preset == Preset::Scalable);
        Database { defaults, is_scalable, locale: (!is_c).then_some(locale), ..self }
    }

    /// Its option `DEFAULTS`.
    pub fn preset(&self) -> Preset {
        Preset::of(self.defaults, self.is_scalable)
    }

    /// Whether it has the defaults and the locale that every database had in the first releases.
    pub fn is_as_released(&self) -> bool {
        self.defaults == Defaults::Distdb && self.locale.is_none()
    }

    /// Whether a plain CREATE DATABASE on a new server makes its like.
    pub fn is_as_on_new_servers(&self) -> bool {
        self.preset() == Preset::OF_SERVERS && self.shown_locale() == self.defaults.locale()
    }

    /// The settings that its clients' sessions begin with, below all stored ones.
    pub fn settings(&self) -> Option<(String, String)> {
        (self.defaults == Defaults::Postgres).then(|| ("default_transaction_isolation".into(), "read committed".into()))
    }

    /// Its locale, also if that is `C`.
    pub fn shown_locale(&self) -> Locale {
        self.locale.clone().unwrap_or_else(|| Defaults::Distdb.locale())
    }
}

/// The defaults of new databases, if any were ever stored. Without them these are [`Preset::Distdb`].
pub fn chosen(catalog: &Catalog) -> Option<Preset> {
    catalog.defaults_row?.chosen
}

/// Whether a user has asked for the [`chosen`] defaults.
pub fn is_given(catalog: &Catalog) -> bool {
    catalog.defaults_row.is_some_and(|row| row.is_given())
}

/// Gives all databases, and those to come, these defaults. The caller has checked that nothing depends on their locales.
pub fn choose(catalog: &mut Catalog, preset: Preset, choice: Choice) {
    for database in Vec::from_iter(catalog.databases().map(|it| Database::clone(it))) {
        catalog.put_database(database.with_locale(preset, preset.defaults().locale()));
    }
    catalog.defaults_row = Some(DefaultsRow { chosen: Some(preset), is_assumed: choice == Choice::Assumed });
    catalog.has_auto_partitioning |= preset == Preset::Scalable;
}

/// Whether builds without the feature `postgres_defaults` refuse a catalog.
pub fn is_marked(catalog: &Catalog) -> bool {
    catalog.defaults_row.is_some()
}

/// Whether a catalog has got something since `base` that such builds would ignore.
pub fn needs_mark(catalog: &Catalog, base: &Catalog) -> bool {
    let mut databases = base.databases.changes(&catalog.databases).filter_map(|(_, _, new)| new);
    let mut entries = base.objects.entries.changes(&catalog.objects.entries).filter_map(|(_, _, new)| new);
    let mut tables = base.tables.changes(&catalog.tables).filter_map(|(_, _, new)| new);
    let is_new = |table: &Table| {
        table.indexes.iter().any(|index| !index.collated.is_empty())
            || table.columns.iter().any(|column| column.data_type.collation().is_some_and(|it| !it.is_released()))
    };
    databases.any(|it| !it.is_as_released())
        || tables.any(|table| !table.id.is_temporary() && is_new(table))
        || entries.any(|entry| match entry {
            Entry::Sequence(it) => it.options.is_ordered,
            other => matches!(other, Entry::Collation(_)),
        })
}

/// Adds the row that makes such builds refuse it.
pub fn mark(catalog: &mut Catalog) {
    catalog.defaults_row.get_or_insert_default();
}
