//! Collations. All are deterministic: texts are equal only if their bytes are, so a collation changes nothing but order.
//!
//! A string type carries its collation in its modifier: `01`, ten bits for the collation's number, and twenty for the length.
//! The highest number is no collation: the twenty bits are then [`TextRules`], which the binder passes to a function that way.

use super::{DataType, TextRules, TypeKind};
use icu_collator::{CollatorBorrowed, options::CollatorOptions};
use icu_locale_core::Locale;
use std::sync::{LazyLock, OnceLock};

const COLLATED_BIT: i32 = 1 << 30;
const LENGTH_BITS: u32 = 20;
const LENGTH_MASK: i32 = (1 << LENGTH_BITS) - 1;
const NUMBERS: usize = 1 << 10;
const RULES_BITS: i32 = i32::MAX & !LENGTH_MASK;

// Column types store the numbers, so these lists may only grow at their ends.
const BYTEWISE: &str = "default C POSIX ucs_basic C.utf8 pg_c_utf8 pg_unicode_fast";
/// `unicode` follows them. It and the two before it came with the feature `postgres_defaults`.
const UNICODE: u16 = 7;
/// From here on the catalog gives numbers to the collations of users.
const FIRST_USER: u16 = 512;
const FIRST_LANGUAGE: usize = 16;
const LANGUAGES: &str = "und af am ar az be bg bn bs ca cs cy da de el en eo es et eu fa fi fil fo fr ga gl gu he hi hr hu hy id is \
    it ja ka kk km kn ko ky lb lo lt lv mk ml mn mr ms mt my nb ne nl nn pa pl ps pt ro ru si sk sl sq sr sv sw ta te th tk tr uk ur uz \
    vi zh zu";
const FIRST_REGION: usize = 256;
/// Each has three names: `de-AT-x-icu`, `de_AT` and `de_AT.utf8`.
const REGIONS: &str = "en_US en_GB en_AU en_CA en_IE en_IN en_NZ en_SG en_ZA af_ZA ar_AE ar_EG ar_SA be_BY bg_BG bn_BD bs_BA ca_ES \
    cs_CZ cy_GB da_DK de_AT de_CH de_DE el_GR es_AR es_CL es_CO es_ES es_MX es_PE es_US et_EE eu_ES fa_IR fi_FI fr_BE fr_CA fr_CH \
    fr_FR ga_IE gl_ES he_IL hi_IN hr_HR hu_HU hy_AM id_ID is_IS it_CH it_IT ja_JP ka_GE kk_KZ ko_KR lt_LT lv_LV mk_MK ms_MY mt_MT \
    nb_NO nl_BE nl_NL nn_NO pl_PL pt_BR pt_PT ro_RO ru_RU sk_SK sl_SI sq_AL sr_RS sv_FI sv_SE ta_IN th_TH tr_TR uk_UA ur_PK vi_VN \
    zh_CN zh_HK zh_TW";

/// Oids of the collations that have no fixed one in PostgreSQL are counted from here.
const FIRST_OID: u32 = 12_000;

struct Entry {
    name: String,
    /// The BCP 47 tag; `None` compares bytes.
    locale: Option<String>,
    collator: OnceLock<Option<Box<CollatorBorrowed<'static>>>>,
}

static ENTRIES: LazyLock<Vec<Option<Entry>>> = LazyLock::new(|| {
    let mut entries: Vec<Option<Entry>> = std::iter::repeat_with(|| None).take(NUMBERS).collect();
    let mut put = |number: usize, name: String, locale: Option<&str>| {
        entries[number] = Some(Entry { name, locale: locale.map(str::to_owned), collator: OnceLock::new() });
    };
    for (number, name) in BYTEWISE.split_ascii_whitespace().enumerate() {
        put(number, name.to_owned(), None);
    }
    put(UNICODE.into(), "unicode".into(), Some("und"));
    for (at, language) in LANGUAGES.split_ascii_whitespace().enumerate() {
        put(FIRST_LANGUAGE + at, format!("{language}-x-icu"), Some(language));
    }
    for (at, region) in REGIONS.split_ascii_whitespace().enumerate() {
        let tag = region.replace('_', "-");
        let names = [format!("{tag}-x-icu"), region.to_owned(), format!("{region}.utf8")];
        for (variant, name) in names.into_iter().enumerate() {
            put(FIRST_REGION + 3 * at + variant, name, Some(&tag));
        }
    }
    entries
});

/// A collation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(transparent)]
pub struct Collation(u16);

impl Collation {
    /// The collation of the database.
    pub const DEFAULT: Collation = Collation(0);
    /// `"C"`.
    pub const C: Collation = Collation(1);

    /// All collations.
    pub fn built_in() -> impl Iterator<Item = Collation> {
        (0..NUMBERS as u16).map(Collation).filter(|collation| collation.entry().is_some())
    }

    /// The numbers that the collations of users can have. Only the catalog knows their names and rules.
    pub fn for_users() -> impl Iterator<Item = Collation> {
        (FIRST_USER..NUMBERS as u16 - 1).map(Collation)
    }

    /// Whether it is one of those.
    pub fn is_of_user(self) -> bool {
        self.0 >= FIRST_USER
    }

    /// Whether nodes without the feature `postgres_defaults` know it.
    pub fn is_released(self) -> bool {
        !self.is_of_user() && !(UNICODE - 2..=UNICODE).contains(&self.0)
    }

    /// The collation of a user that [`Collation::oid`] has given an oid for.
    pub fn of_stand_in(oid: u32) -> Option<Collation> {
        let number = oid.checked_sub(FIRST_OID).filter(|number| *number < NUMBERS as u32)?;
        Some(Collation(number as u16)).filter(|it| it.is_of_user())
    }

    /// The built-in collation of a name. The encoding may be spelled `.utf8` or `.UTF-8`.
    pub fn named(name: &str) -> Option<Collation> {
        let name = name.replace(".UTF-8", ".utf8");
        Collation::built_in().find(|collation| collation.name() == name)
    }

    /// The collation with a number that [`Collation::number`] gave.
    pub fn numbered(number: u16) -> Collation {
        Collation(number)
    }

    pub fn number(self) -> u16 {
        self.0
    }

    fn entry(self) -> Option<&'static Entry> {
        ENTRIES.get(usize::from(self.0))?.as_ref()
    }

    /// Its oid in `pg_collation`. For that of a user it is a stand-in, which the catalog replaces.
    pub fn oid(self) -> u32 {
        match self.0 {
            0 => 100,
            1 => 950,
            2 => 951,
            number => FIRST_OID + u32::from(number),
        }
    }

    /// `collname`.
    pub fn name(self) -> &'static str {
        self.entry().map_or("default", |entry| &entry.name)
    }

    /// `collprovider`: `d` for the default, `i` for the names of ICU, `b` for PostgreSQL's own, `c` for those of the C library.
    pub fn provider(self) -> char {
        match self.name() {
            "default" => 'd',
            name if name == "unicode" || name.ends_with("-x-icu") => 'i',
            name if name.starts_with("pg_") => 'b',
            _ => 'c',
        }
    }

    /// The BCP 47 tag of its locale; `None` if it compares bytes.
    pub fn locale(self) -> Option<&'static str> {
        self.entry()?.locale.as_deref()
    }

    pub(super) fn collator(self) -> Option<&'static CollatorBorrowed<'static>> {
        let entry = self.entry()?;
        let load = || {
            let locale: Locale = entry.locale.as_ref()?.parse().ok()?;
            CollatorBorrowed::try_new(locale.into(), CollatorOptions::default()).ok().map(Box::new)
        };
        entry.collator.get_or_init(load).as_deref()
    }
}

impl DataType {
    /// The collation that was declared or derived for it.
    #[inline]
    pub fn collation(&self) -> Option<Collation> {
        let is_collated = (COLLATED_BIT..RULES_BITS).contains(&self.modifier) && self.kind.is_collatable();
        is_collated.then_some(Collation(((self.modifier & !COLLATED_BIT) >> LENGTH_BITS) as u16))
    }

    /// The rules that [`DataType::with_rules`] has given it.
    #[inline]
    pub fn rules(&self) -> Option<TextRules> {
        let has_rules = self.modifier >= RULES_BITS && (self.kind.is_collatable() || self.kind == TypeKind::Jsonpath);
        has_rules.then(|| TextRules::from_bits((self.modifier & LENGTH_MASK) as u32))
    }

    /// The same string type with rules in place of its length and collation. No column has such a type.
    pub fn with_rules(self, rules: TextRules) -> DataType {
        self.with_modifier(RULES_BITS | rules.bits() as i32)
    }

    /// `attcollation` and `typcollation`.
    pub fn collation_oid(&self) -> u32 {
        match (self.collation(), self.kind) {
            (Some(collation), _) => collation.oid(),
            (None, TypeKind::Name) => Collation::C.oid(),
            (None, kind) if kind.is_collatable() => Collation::DEFAULT.oid(),
            (None, _) => 0,
        }
    }

    /// The same string type with a collation; `None` if its declared length leaves no room for one.
    pub fn with_collation(self, collation: Collation) -> Option<DataType> {
        let length = self.without_collation().modifier.max(0);
        let modifier = COLLATED_BIT | i32::from(collation.0) << LENGTH_BITS | length;
        (length <= LENGTH_MASK && self.kind.is_collatable()).then_some(self.with_modifier(modifier))
    }

    /// The same type with the default collation.
    #[inline]
    pub fn without_collation(self) -> DataType {
        match (self.collation(), self.modifier & LENGTH_MASK) {
            (None, _) if self.rules().is_some() => self.with_modifier(-1),
            (None, _) => self,
            (Some(_), 0) => self.with_modifier(-1),
            (Some(_), length) => self.with_modifier(length),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_locale_loads() {
        for collation in Collation::built_in() {
            assert_eq!(collation.collator().is_some(), collation.locale().is_some(), "{}", collation.name());
            assert_eq!(Collation::named(collation.name()), Some(collation));
        }
    }

    #[test]
    fn stored_numbers_do_not_move() {
        let number = |name| Collation::named(name).unwrap().0;
        assert_eq!(["C.utf8", "und-x-icu", "de-x-icu", "en_US", "de_DE.UTF-8"].map(number), [4, 16, 29, 257, 327]);
        assert_eq!(["pg_c_utf8", "pg_unicode_fast", "unicode"].map(number), [5, 6, 7]);
        assert!(!Collation::built_in().any(Collation::is_of_user));
    }

    #[test]
    fn a_modifier_holds_length_and_collation() {
        let swedish = Collation::named("sv-x-icu").unwrap();
        let plain = DataType::with_length(TypeKind::Varchar, 40);
        let collated = plain.with_collation(swedish).unwrap();
        assert_eq!((collated.length(), collated.collation()), (Some(40), Some(swedish)));
        assert_eq!((collated.without_collation(), collated.shown_modifier()), (plain, 44));
        assert_eq!(DataType::of(TypeKind::Varchar).with_collation(swedish).unwrap().length(), None);
        assert_eq!(DataType::with_length(TypeKind::Varchar, 2_000_000).with_collation(swedish), None);
    }
}
