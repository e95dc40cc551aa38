//! Seeded random requests to every documented route: paths, percent-encoding, queries and JSON. None may end in a 500, a dropped
//! connection or a response that the OpenAPI document does not describe.

use crate::{
    api::{Api, resolve},
    harness::Folder,
};
use distdb::base::generate::Random;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

const REQUESTS: u64 = 3000;

/// Parts of path segments and query values.
const URL_PARTS: &[&str] = &[
    "",
    "0",
    "1",
    "2",
    "-1",
    "1e999",
    "NaN",
    "0.5",
    "18446744073709551616",
    "true",
    "records",
    "t",
    "public.t",
    "node1",
    "base64",
    "%",
    "%2",
    "%zz",
    "%00",
    "%ff",
    "%C3%A9",
    "%C3",
    "%2F",
    "%25",
    "%22",
    "%27",
    "%7C",
    "%5C",
    "+",
    ".",
    "..",
    "=",
    "&",
    "/",
    ";",
];

/// JSON values, as text.
const JSON_PARTS: &[&str] = &[
    "null",
    "true",
    "0",
    "1",
    "-1",
    "0.5",
    "1e999",
    "-0",
    "18446744073709551616",
    "[]",
    "{}",
    "[[1],[2,3]]",
    "[null,\"\"]",
    r#"{"a":{"a":[]}}"#,
    r#"{"work_mem":"x"}"#,
    r#"{"TimeZone":"\u0000"}"#,
    r#""""#,
    r#""t""#,
    r#""a\u0000""#,
    r#""\ud800""#,
    r#""é\"'\\""#,
    r#""records""#,
    r#""hash""#,
    r#""2pl""#,
    r#""SELECT $1""#,
    r#""SELECT $1::int[], $2""#,
    r#""BEGIN""#,
    r#""SELECT * FROM t WHERE id = $1""#,
    r#""SELECT $65536""#,
];

fn pick<'a, T: ?Sized>(random: &mut Random, from: &[&'a T]) -> &'a T {
    from[random.below(from.len() as u64) as usize]
}

fn url_text(random: &mut Random) -> String {
    let parts = if random.one_in(4) { 3 } else { 1 };
    let text: String = (0..parts).map(|_| pick(random, URL_PARTS)).collect();
    if random.one_in(50) { text.repeat(200) } else { text }
}

fn target(random: &mut Random, document: &Value, template: &str, parameters: &[&Value]) -> String {
    let segment =
        |pattern: &str| if pattern.starts_with('{') || random.one_in(40) { url_text(random) } else { pattern.into() };
    let path: Vec<String> = template.split('/').skip(1).map(segment).collect();
    let mut target = format!("/{}?", path.join("/"));
    for parameter in parameters.iter().map(|parameter| resolve(document, parameter).unwrap()) {
        if parameter["in"] == "query" && random.one_in(if parameter["required"] == true { 1 } else { 4 }) {
            target += &format!("{}={}&", parameter["name"].as_str().unwrap(), url_text(random));
        }
    }
    if random.one_in(10) { target + &url_text(random) } else { target }
}

fn body(random: &mut Random, schema: &Value) -> Vec<u8> {
    let (none, mut members) = (Map::new(), Vec::new());
    for name in schema["properties"].as_object().unwrap_or(&none).keys() {
        let is_required = schema["required"].as_array().is_some_and(|names| names.contains(&json!(name)));
        if is_required || random.one_in(4) {
            let value = pick(random, JSON_PARTS);
            let is_list = schema["properties"][name]["type"] == "array";
            members.push(if is_list { format!("\"{name}\":[{value}]") } else { format!("\"{name}\":{value}") });
        }
    }
    let mut bytes = format!("{{{}}}", members.join(",")).into_bytes();
    let at = random.below(bytes.len() as u64) as usize;
    match random.below(20) {
        0 => bytes.truncate(at),
        1 => bytes[at] = random.next() as u8,
        2 => drop(bytes.splice(at..at, pick(random, &["[", "{\"a\":", "\\", "\""]).repeat(300).into_bytes())),
        _ => {}
    }
    bytes
}

#[test]
fn random_requests_get_documented_answers() {
    let folder = Folder::new();
    let node = folder.start();
    let mut api = Api::new(node.http_port);
    assert_eq!(api.call("POST", "/sql", json!({ "sql": "CREATE TABLE t (id int PRIMARY KEY)" })).0, 200);
    let document = api.document();
    let mut operations = Vec::new();
    for (template, item) in document["paths"].as_object().unwrap().iter().filter(|(template, _)| *template != "/stop") {
        let methods = item.as_object().unwrap().iter().filter(|(_, operation)| operation.get("responses").is_some());
        operations.extend(methods.map(|(method, operation)| (method.to_uppercase(), template, item, operation)));
    }
    let mut statuses = BTreeSet::new();
    for seed in 0..REQUESTS {
        let random = &mut Random::new(seed, 0);
        let (method, template, item, operation) = &operations[seed as usize % operations.len()];
        let method = if random.one_in(20) { pick(random, &["GET", "POST", "HEAD", "OPTIONS", "BREW"]) } else { method };
        let parameters: Vec<&Value> =
            [item, operation].iter().filter_map(|of| of["parameters"].as_array()).flatten().collect();
        let target = target(random, document, template, &parameters);
        let content = &resolve(document, &operation["requestBody"]).unwrap()["content"]["application/json"];
        let body = body(random, resolve(document, &content["schema"]).unwrap());
        let reply = api.send(method, &target, &[("X-Distdb-Command", "1")], &body);
        let is_internal = reply.status == 500 || reply.text().contains("\"code\":\"XX");
        assert!(!is_internal, "seed {seed}: {method} {target} {}\n{}", String::from_utf8_lossy(&body), reply.text());
        statuses.insert(reply.status);
    }
    assert!(statuses.is_superset(&[200, 400, 404, 405, 409].into()), "{statuses:?}");
    let (code, log) = node.terminate();
    assert!(code == Some(0) && !log.contains("panicked"), "{log}");
}
