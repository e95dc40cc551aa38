//! Every function keeps its encoding.

use distdb::{
    rpc::codec::testing::{decode_function, encode_function},
    sql::{
        expr::{
            function::Function,
            registry::{self, Kind},
        },
        system::SYSTEM_CATALOG,
    },
};

#[test]
fn released_encodings_keep_their_bytes_and_meanings() {
    SYSTEM_CATALOG.install();
    for line in include_str!("testdata/functions.txt").lines().filter(|line| !line.starts_with('#')) {
        let (digits, meaning) = line.split_once(' ').unwrap();
        let mut bytes = distdb::base::text::parse_hexadecimal(digits).unwrap();
        let function = decode_function(&bytes).expect(line);
        let mut words = vec![function.entry().map_or(format!("{function:?}"), |it| it.signature.name.to_owned())];
        words.extend(function.overloads().map(|it| it.name.to_owned()));
        words.dedup();
        assert_eq!(words.join(" "), meaning);
        assert_eq!(encode_function(function), bytes, "{line}");
        // The control: this byte is a letter of the name.
        bytes[6] = b'?';
        assert!(decode_function(&bytes).is_err(), "{line}");
    }
}

#[test]
fn every_entry_comes_back() {
    SYSTEM_CATALOG.install();
    let overloaded = registry::numbered(Kind::Scalar).chain(registry::numbered(Kind::Operator));
    for function in overloaded.map(|it| it.function).chain(registry::entries().map(Function::Registered)) {
        assert_eq!(decode_function(&encode_function(function)).unwrap(), function);
    }
}
