//! The names of locales.

use crate::{
    base::{sqlstate::SqlState, types::TextRules},
    catalog::{Locale, Provider},
    error::{Error, Result},
    sql::syntax::locale::LocaleOptions,
};

/// The locale that some options mean. It has the `LC_COLLATE` and `LC_CTYPE` of `base` unless they name others.
pub fn resolve(options: &LocaleOptions, base: &Locale) -> Result<Locale> {
    let provider = provider(options.provider.as_deref())?;
    for (is_given, option, own) in [
        (options.icu_locale.is_some(), "ICU_LOCALE", Provider::Icu),
        (options.builtin_locale.is_some(), "BUILTIN_LOCALE", Provider::Builtin),
    ] {
        if is_given && provider != own {
            let message = format!("{option} needs the locale provider {}", own.name());
            return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message)
                .with_hint(format!("Add LOCALE_PROVIDER {}.", own.name())));
        }
    }
    let common = options.locale.as_ref().filter(|it| provider == Provider::Libc || TextRules::of_libc(it).is_some());
    let collate = options.collate.as_ref().or(common).unwrap_or(&base.collate).clone();
    let ctype = options.ctype.as_ref().or(common).unwrap_or(&base.ctype).clone();
    let of_libc = libc_rules("LC_COLLATE", &collate)?.with_case_of(libc_rules("LC_CTYPE", &ctype)?);
    if provider == Provider::Libc {
        return Ok(Locale { provider, collate, ctype, name: None, rules: of_libc });
    }
    let Some(name) = options.icu_locale.as_ref().or(options.builtin_locale.as_ref()).or(options.locale.as_ref()) else {
        let message = format!("the locale provider {} needs a locale", provider.name());
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint("Add the option LOCALE."));
    };
    let rules = if provider == Provider::Icu { icu_rules(name)? } else { builtin_rules(name)? };
    Ok(Locale { provider, collate, ctype, name: Some(name.clone()), rules })
}

fn provider(name: Option<&str>) -> Result<Provider> {
    let Some(name) = name else { return Ok(Provider::Libc) };
    let all = [Provider::Libc, Provider::Icu, Provider::Builtin];
    all.into_iter().find(|it| it.name().eq_ignore_ascii_case(name)).ok_or_else(|| {
        Error::new(SqlState::INVALID_OBJECT_DEFINITION, format!("unrecognized locale provider: {name}"))
            .with_hint("The providers are libc, icu and builtin.")
    })
}

fn libc_rules(option: &str, name: &str) -> Result<TextRules> {
    TextRules::of_libc(name).ok_or_else(|| {
        Error::new(SqlState::WRONG_OBJECT_TYPE, format!("invalid {option} locale name: \"{name}\"")).with_hint(
            "Use C, C.UTF-8, or a language and a region such as en_US.UTF-8. A name of ICU needs the provider icu.",
        )
    })
}

fn icu_rules(name: &str) -> Result<TextRules> {
    TextRules::of_icu(name).ok_or_else(|| {
        Error::unsupported(format_args!("the ICU locale \"{name}\"")).with_hint(
            "Use a language that pg_collation lists, optionally with a region and the keywords co, ka, kf, kn and ks, \
             as in de-AT-u-co-phonebk.",
        )
    })
}

fn builtin_rules(name: &str) -> Result<TextRules> {
    TextRules::of_builtin(name).ok_or_else(|| {
        Error::new(SqlState::WRONG_OBJECT_TYPE, format!("invalid locale name \"{name}\" for builtin provider"))
            .with_hint("Its locales are C, C.UTF-8 and PG_UNICODE_FAST.")
    })
}
