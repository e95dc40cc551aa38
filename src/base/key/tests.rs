use super::*;
use crate::base::batch::Column;
use crate::base::generate::{Generator, column_types};
use crate::base::golden;
use crate::base::text;
use crate::base::types::{DataType, TypeKind};
use crate::base::value::Value;

/// What the encoding promises, for every type, both directions: order, equality, and the way back.
#[test]
fn order_is_that_of_values() {
    let mut random = Generator::new(1);
    for data_type in column_types() {
        let data_type = data_type.with_value_keys();
        let compare = |a: &Value, b: &Value| a.compare_as(b, data_type);
        for _ in 0..400 {
            let (a, b) = (random.value(data_type), random.value(data_type));
            for descending in [false, true] {
                let [key_a, key_b] = [&a, &b].map(|value| {
                    let mut key = Vec::new();
                    encode_value(value, data_type, descending, false, &mut key);
                    key
                });
                let ascending = compare(&a, &b);
                let order = if descending { ascending.reverse() } else { ascending };
                assert_eq!(key_a.cmp(&key_b), order, "{data_type} {a:?} {b:?}");
                assert!(order.is_eq() || !key_b.starts_with(&key_a), "{data_type} {a:?} {b:?}");
                let mut input = key_a.as_slice();
                let back = decode_value(&mut input, data_type, descending).unwrap();
                assert!(input.is_empty());
                assert!(compare(&back, &a).is_eq(), "{data_type} {a:?} {back:?}");
                let (mut input, mut column) = (key_a.as_slice(), Column::new(data_type));
                decode_into(&mut input, data_type, descending, &mut column).unwrap();
                assert!(input.is_empty() && compare(&column.value(0), &a).is_eq(), "{data_type} {a:?} {column:?}");
            }
        }
    }
}

#[test]
fn nulls_stand_where_asked() {
    let data_type = column_types()[0];
    for descending in [false, true] {
        let key = |value: &Value, nulls_first| {
            let mut key = Vec::new();
            encode_value(value, data_type, descending, nulls_first, &mut key);
            key
        };
        for truth in [false, true] {
            assert!(key(&Value::Null, true) < key(&Value::Bool(truth), true));
            assert!(key(&Value::Null, false) > key(&Value::Bool(truth), false));
        }
        assert!(decode_value(&mut key(&Value::Null, true).as_slice(), data_type, descending).unwrap().is_null());
    }
}

#[test]
fn any_bytes_decode_to_a_value_or_an_error() {
    let mut random = Generator::new(2);
    let types = column_types();
    for round in 0..200_000 {
        let data_type = types[round % types.len()];
        let bytes = if random.below(2) == 0 {
            random.bytes(40)
        } else {
            let mut key = Vec::new();
            encode_value(&random.value(data_type), data_type, round % 2 == 0, false, &mut key);
            let at = random.below(key.len());
            key[at] ^= 1 << random.below(8);
            key.truncate(random.below(key.len() * 2));
            key
        };
        let _ = decode_value(&mut bytes.as_slice(), data_type, round % 2 == 0);
    }
}

/// `testdata/keys.txt`: a type, `desc` or `asc`, and a literal give the encoded column, and what it decodes to.
#[test]
fn golden() {
    golden::run("keys.txt", |command| {
        let [type_name, direction, literal] = command.splitn(3, ' ').collect::<Vec<_>>().try_into().unwrap();
        let data_type = DataType::from_name(type_name).unwrap();
        let descending = direction == "desc";
        let value = match literal {
            "NULL" => Value::Null,
            literal => text::parse(literal, data_type).unwrap(),
        };
        let mut key = Vec::new();
        encode_value(&value, data_type, descending, descending, &mut key);
        let back = decode_value(&mut key.as_slice(), data_type, descending).unwrap();
        format!("{} -> {}", golden::hexadecimal(&key), text::to_text(&back, data_type))
    });
}

/// Checks that the keys of ascending values ascend, and can be skipped and read.
fn check_ascending(values: &[Value], data_type: DataType) {
    for descending in [false, true] {
        let key = |value: &Value| {
            let mut key = Vec::new();
            encode_value(value, data_type, descending, false, &mut key);
            assert_eq!(skip_value(&[&key[..], b"rest"].concat(), data_type, descending), Some(&b"rest"[..]));
            let back = decode_value(&mut key.as_slice(), data_type, descending).unwrap();
            assert!(back.compare_as(value, data_type).is_eq(), "{value:?} {back:?}");
            key
        };
        for pair in values.windows(2) {
            assert!(pair[0].compare_as(&pair[1], data_type).is_lt(), "{pair:?}");
            assert_eq!(key(&pair[0]) < key(&pair[1]), !descending, "{pair:?}");
        }
    }
}

fn stored(value: &Value, data_type: DataType) -> Vec<u8> {
    let mut key = Vec::new();
    encode_value(value, data_type, false, false, &mut key);
    key
}

#[test]
fn jsonb_has_keys_by_value_or_by_text() {
    let by_text = DataType::of(TypeKind::Jsonb);
    let by_value = by_text.with_value_keys();
    let long = format!("[{}0]", "0, ".repeat(300));
    let ascending = [
        "[]",
        "null",
        "\"\"",
        "\"a\"",
        "-1",
        "9.50",
        "10",
        "false",
        "true",
        "[[]]",
        "[1, 2]",
        &long,
        "{}",
        "{\"a\": 1}",
    ];
    check_ascending(&ascending.map(Value::text), by_value);
    assert_eq!(stored(&Value::text("[1.0]"), by_value), [1, 7, 1, 4, 4, 0x81, 11, 0, 0xFF, 0, 1]);
    assert_eq!(stored(&Value::text("[1.0]"), by_text), b"\x01[1.0]\0\x01");
}

#[test]
fn rows_have_keys_that_ignore_nulls_at_the_end() {
    let data_type = DataType::of(TypeKind::Composite(20_000));
    let row = |fields: &[Value]| Value::Record(fields.into());
    let (one, list) = (Value::Int2(1), |count: usize| Value::array(vec![row(&[Value::text("x")]); count]));
    let ascending = [
        row(&[one.clone(), list(0)]),
        row(&[one.clone(), list(2)]),
        row(&[one.clone(), Value::Null, Value::Bool(true)]),
        row(std::slice::from_ref(&one)),
        row(&[Value::Int2(2)]),
        row(&[]),
    ];
    check_ascending(&ascending, data_type);
    assert_eq!(stored(&row(&[one, Value::Null]), data_type), [1, 1, 0, 21, 0x80, 1, 3]);
}

#[test]
fn addresses_sort_by_network_first() {
    let inet = DataType::of(TypeKind::Inet);
    let ascending =
        ["9.0.0.1", "10.9.0.0/8", "10.0.0.0/16", "10.0.0.1", "::/0"].map(|it| text::parse(it, inet).unwrap());
    check_ascending(&ascending, inet);
    assert_eq!(text::parse("1.2.3.4/16", inet).unwrap(), Value::bytea([4, 1, 2, 0, 0, 16, 1, 2, 3, 4]));
}
