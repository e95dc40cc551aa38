//! The values, limits and rollbacks of a session's settings. What SQL shows of them is tested in `tests/sql/settings.slt`.

use distdb::{
    base::{limits, sqlstate::SqlState},
    coordinator::for_tests::Settings,
};
use std::time::Duration;

#[test]
fn values_are_checked_and_shown_as_postgresql_does() {
    let (mut settings, _) = Settings::from_startup(&[("application_name".into(), "t".into())], "ann", None).unwrap();
    settings.set("STATEMENT_TIMEOUT", Some("90s"), false, false).unwrap();
    assert_eq!(settings.show("statement_timeout").unwrap(), "90s");
    assert_eq!(settings.limits().statement, Some(Duration::from_secs(90)));
    settings.set("statement_timeout", None, false, false).unwrap();
    assert_eq!(settings.limits().statement, None);
    settings.set("jit", Some("TRUE"), false, false).unwrap();
    assert_eq!(settings.show("jit").unwrap(), "on");
    settings.set("work_mem", Some("2048"), false, false).unwrap();
    assert_eq!(settings.show("work_mem").unwrap(), "2MB");
    assert_eq!(settings.memory().work, 2 << 20);
    assert!(settings.set("work_mem", Some("-1"), false, false).is_err());
    settings.set("temp_file_limit", Some("-1"), false, false).unwrap();
    assert_eq!((settings.show("temp_file_limit").unwrap().as_str(), settings.memory().temporary), ("-1", u64::MAX));
    assert_eq!(**settings.search_path(), ["ann", "public"]);
    assert_eq!(settings.show("nope").unwrap_err().state(), SqlState::UNDEFINED_OBJECT);
    assert_eq!(settings.set("server_version", Some("1"), false, false).unwrap_err().state().as_str(), "55P02");
    assert!(settings.set("fsync", Some("off"), false, false).is_err(), "durability is not for sale");
}

#[test]
fn another_encoding_is_refused_but_ends_no_connection() {
    let (mut settings, warning) =
        Settings::from_startup(&[("Client_Encoding".into(), "LATIN1".into())], "ann", None).unwrap();
    assert_eq!(warning.unwrap().message(), "invalid value for parameter \"client_encoding\": \"LATIN1\"");
    assert_eq!(settings.show("client_encoding").unwrap(), "UTF8");
    let refused = settings.set("client_encoding", Some("win1252"), false, false).unwrap_err();
    assert_eq!(refused.state(), SqlState::INVALID_PARAMETER_VALUE);
    settings.set("client_encoding", Some("utf-8"), false, false).unwrap();
    assert!(Settings::from_startup(&[("TimeZone".into(), "Nowhere".into())], "ann", None).is_err());
}

#[test]
fn a_session_keeps_so_many_parameters_and_no_long_ones() {
    let mut settings = Settings::default();
    let mut set =
        |name: &str, value: Option<&str>| settings.set(name, value, false, false).map_err(|error| error.state());
    for number in 0..limits::CUSTOM_SETTINGS_MAX {
        set(&format!("app.n{number}"), Some("1")).unwrap();
    }
    assert_eq!(set("app.more", Some("1")), Err(SqlState::PROGRAM_LIMIT_EXCEEDED));
    set("app.n1", None).unwrap();
    set("app.more", Some("1")).unwrap();
    let long = "x".repeat(limits::SETTING_BYTES_MAX + 1);
    assert_eq!(set("app.n2", Some(&long)), Err(SqlState::PROGRAM_LIMIT_EXCEEDED));
    assert_eq!(settings.show(&long).unwrap_err().state(), SqlState::UNDEFINED_OBJECT);
}

#[test]
fn values_saved_for_savepoints_are_bounded_and_given_back() {
    let (mut settings, long) = (Settings::default(), "x".repeat(limits::SETTING_BYTES_MAX));
    for committed in [true, false] {
        let refused = (0..100).find_map(|_| {
            settings.savepoint();
            settings.set("app.long", Some(&long), false, false).err()
        });
        assert_eq!(refused.unwrap().state(), SqlState::PROGRAM_LIMIT_EXCEEDED);
        settings.roll_back_to(5);
        settings.release(2);
        settings.end_transaction(committed);
        assert_eq!(settings.saved_bytes(), 0);
    }
}

#[test]
fn transactions_with_the_same_modes_have_the_same_version() {
    let (mut settings, _) = Settings::from_startup(&[], "distdb", None).unwrap();
    let mut version_in = |name: &str, value: &str| {
        settings.set(name, Some(value), false, false).unwrap();
        let version = settings.version();
        settings.end_transaction(true);
        version
    };
    let first = version_in("transaction_isolation", "read committed");
    assert_ne!(version_in("transaction_isolation", "serializable"), first);
    assert_ne!(version_in("transaction_read_only", "on"), first);
    assert_eq!(version_in("transaction_isolation", "read committed"), first);
    version_in("work_mem", "8MB");
    assert_ne!(version_in("transaction_isolation", "read committed"), first);
}
