//! A client of the HTTP API that checks every response against the node's OpenAPI document.

use serde_json::Value;
use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    sync::OnceLock,
    time::Duration,
};

/// All nodes of a test run are the same binary.
static DOCUMENT: OnceLock<Value> = OnceLock::new();

/// One keep-alive connection, opened again after the node has closed it.
pub struct Api {
    port: u16,
    authorization: Option<String>,
    connection: Option<BufReader<TcpStream>>,
}

pub struct Reply {
    pub status: u16,
    /// By lower-case name.
    pub headers: BTreeMap<String, String>,
    pub body: Vec<u8>,
}

impl Reply {
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {}", self.text()))
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

impl Api {
    pub fn new(http_port: u16) -> Api {
        Api { port: http_port, authorization: None, connection: None }
    }

    /// Sends this `Authorization` header with every request.
    pub fn with_authorization(self, header: String) -> Api {
        Api { authorization: Some(header), ..self }
    }

    pub fn document(&mut self) -> &'static Value {
        DOCUMENT.get_or_init(|| self.send_unchecked("GET", "/openapi.json", &[], b"").json())
    }

    pub fn get(&mut self, path: &str) -> (u16, Value) {
        self.call("GET", path, Value::Null)
    }

    /// Sends `body` as JSON, or no body if it is null.
    pub fn call(&mut self, method: &str, path: &str, body: Value) -> (u16, Value) {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let reply = self.send(method, path, &[], body.as_bytes());
        (reply.status, reply.json())
    }

    /// `Host` and `Content-Length` are added unless `headers` has them.
    pub fn send(&mut self, method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Reply {
        let document = self.document();
        let reply = self.send_unchecked(method, path, headers, body);
        if let Err(problem) = check_reply(document, method, path, &reply) {
            panic!("{method} {path}: {} differs from /openapi.json: {problem}\n{:.2000}", reply.status, reply.text());
        }
        reply
    }

    fn send_unchecked(&mut self, method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Reply {
        let mut connection = self.connection.take().unwrap_or_else(|| {
            let stream = TcpStream::connect(("127.0.0.1", self.port)).expect("a connection");
            stream.set_read_timeout(Some(Duration::from_secs(300))).expect("a timeout");
            stream.set_nodelay(true).expect("TCP_NODELAY");
            BufReader::new(stream)
        });
        let (host, length) = (format!("127.0.0.1:{}", self.port), body.len().to_string());
        let has = |name: &str| headers.iter().any(|(given, _)| given.eq_ignore_ascii_case(name));
        let mut all = headers.to_vec();
        all.extend(self.authorization.as_deref().map(|header| ("Authorization", header)));
        all.extend((!has("Host")).then_some(("Host", host.as_str())));
        all.extend(
            (!has("Content-Length") && !has("Transfer-Encoding")).then_some(("Content-Length", length.as_str())),
        );
        let lines: String = all.iter().flat_map(|(name, value)| [name, ": ", value, "\r\n"]).collect();
        let head = format!("{method} {path} HTTP/1.1\r\n{lines}\r\n");
        connection.get_mut().write_all(&[head.as_bytes(), body].concat()).expect("the request is taken");
        let mut lines = connection.by_ref().lines().map(|line| line.expect("a response"));
        let status_line = lines.next().unwrap_or_else(|| panic!("{method} {path}: the connection was closed"));
        let headers =
            lines.map_while(|line| line.split_once(": ").map(|(name, value)| (name.to_lowercase(), value.into())));
        let headers: BTreeMap<String, String> = headers.collect();
        let length = headers.get("content-length").filter(|_| method != "HEAD");
        let mut body = vec![0; length.map_or(0, |length| length.parse().expect("a length"))];
        connection.read_exact(&mut body).expect("the whole body");
        if headers.get("connection").is_none_or(|value| value != "close") {
            self.connection = Some(connection);
        }
        Reply { status: status_line[9..12].parse().expect("a status"), headers, body }
    }
}

/// Checks a response against the schema of its route and status. Where there is no such route it must be an error.
pub fn check_reply(document: &Value, method: &str, target: &str, reply: &Reply) -> Result<(), String> {
    let path = target.split('?').next().unwrap_or_default();
    let fits = |template: &str| {
        let is_segment = |(pattern, segment): (&str, &str)| pattern == segment || pattern.starts_with('{');
        template.split('/').count() == path.split('/').count()
            && template.split('/').zip(path.split('/')).all(is_segment)
    };
    let paths = document["paths"].as_object().ok_or("the document has no paths")?;
    let item =
        paths.iter().filter(|(template, _)| fits(template)).min_by_key(|(template, _)| template.matches('{').count());
    let name = if method == "HEAD" { "get".into() } else { method.to_lowercase() };
    let documented = item.and_then(|(_, item)| item[&name]["responses"].get(reply.status.to_string()));
    let response = match documented {
        Some(response) => resolve(document, response)?,
        None if reply.status >= 400 => &document["components"]["responses"]["Error"],
        None => return Err("this status is not documented".into()),
    };
    if method == "HEAD" || response.get("content").is_none() {
        return if reply.body.is_empty() { Ok(()) } else { Err("there should be no body".into()) };
    }
    let media_type = reply.headers.get("content-type").and_then(|value| value.split(';').next()).unwrap_or_default();
    let content = response["content"].get(media_type).or(response["content"].get("*/*"));
    let schema = &content.ok_or(format!("content type \"{media_type}\" is not documented"))?["schema"];
    if media_type != "application/json" {
        return Ok(());
    }
    let body: Value = serde_json::from_slice(&reply.body).map_err(|error| error.to_string())?;
    if body["error"]["status"].as_u64().is_some_and(|status| status != u64::from(reply.status)) {
        return Err("error.status is not the status of the response".into());
    }
    check(document, schema, &body, "body")
}

/// Follows `$ref`, if the object has one.
pub fn resolve<'a>(document: &'a Value, object: &'a Value) -> Result<&'a Value, String> {
    let Some(reference) = object["$ref"].as_str() else { return Ok(object) };
    let target = reference.strip_prefix('#').and_then(|pointer| document.pointer(pointer));
    resolve(document, target.ok_or(format!("{reference} is not defined"))?)
}

/// Checks the structural keywords of JSON Schema. It is stricter than the standard in one point: an object whose schema lists
/// `properties` may have no others unless `additionalProperties` allows them, so that an undocumented key is found.
fn check(document: &Value, schema: &Value, value: &Value, place: &str) -> Result<(), String> {
    check_open(document, schema, value, place)?;
    let mut listed = Vec::new();
    if let (Some(members), true) = (value.as_object(), list_properties(document, schema, &mut listed)?)
        && let Some(name) = members.keys().find(|name| !listed.contains(&name.as_str()))
    {
        return Err(format!("{place}.{name} is not documented"));
    }
    Ok(())
}

/// Collects the property names of a schema and of its `allOf` parts. True if they are the only ones allowed.
fn list_properties<'a>(document: &'a Value, schema: &'a Value, names: &mut Vec<&'a str>) -> Result<bool, String> {
    let schema = resolve(document, schema)?;
    names.extend(schema["properties"].as_object().into_iter().flat_map(|all| all.keys()).map(String::as_str));
    let mut is_closed = schema.get("properties").is_some();
    for part in schema["allOf"].as_array().into_iter().flatten() {
        is_closed |= list_properties(document, part, names)?;
    }
    Ok(is_closed && schema.get("additionalProperties").is_none_or(|allowed| allowed == false))
}

fn check_open(document: &Value, schema: &Value, value: &Value, place: &str) -> Result<(), String> {
    let schema = resolve(document, schema)?;
    let list = |keyword: &str| schema[keyword].as_array().into_iter().flatten();
    let has_type = |name: &Value| match value {
        Value::Null => name == "null",
        Value::Bool(_) => name == "boolean",
        Value::Number(number) => name == "number" || (name == "integer" && !number.is_f64()),
        Value::String(_) => name == "string",
        Value::Array(_) => name == "array",
        Value::Object(_) => name == "object",
    };
    let matches = |keyword| list(keyword).filter(|choice| check(document, choice, value, place).is_ok()).count();
    let broken = ["type", "enum", "const", "oneOf", "anyOf"].into_iter().find(|keyword| {
        match (*keyword, schema.get(*keyword)) {
            (_, None) => false,
            ("type", Some(name)) => !has_type(name) && !list("type").any(has_type),
            ("enum", _) => !list("enum").any(|allowed| allowed == value),
            ("const", Some(constant)) => constant != value,
            ("oneOf", _) => matches("oneOf") != 1,
            _ => matches("anyOf") == 0,
        }
    });
    if let Some(keyword) = broken {
        return Err(format!("{place} does not fit {keyword} {}", schema[keyword]));
    }
    list("allOf").try_for_each(|part| check_open(document, part, value, place))?;
    if let (Some(items), Some(item)) = (value.as_array(), schema.get("items")) {
        items.iter().try_for_each(|value| check(document, item, value, place))?;
    }
    let Some(members) = value.as_object() else { return Ok(()) };
    if let Some(name) = list("required").filter_map(Value::as_str).find(|name| !members.contains_key(*name)) {
        return Err(format!("{place}.{name} is missing"));
    }
    members.iter().try_for_each(|(name, value)| {
        let member = schema["properties"].get(name).unwrap_or(&schema["additionalProperties"]);
        check(document, member, value, &format!("{place}.{name}"))
    })
}
