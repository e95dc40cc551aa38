//! `/openapi.json`: the fragments of all groups, merged.

use crate::{
    error::{Error, Result},
    server::http::{
        request::Request,
        response::Response,
        table::{Group, Level, Route},
    },
};
use serde_json::{Value, json};

pub(super) fn group() -> Group {
    Group {
        routes: vec![Route::get("/openapi.json", serve).with_level(Level::User)],
        openapi: include_str!("openapi.json"),
    }
}

async fn serve(request: Request) -> Result<Response> {
    request.parameters()?.finish()?;
    Response::json(&document(&super::groups())?)
}

/// The whole document. Every operation without a `default` response gets the common error, and each one the
/// level of its route.
fn document(groups: &[Group]) -> Result<Value> {
    let mut document = json!({ "info": { "version": env!("CARGO_PKG_VERSION") } });
    for group in groups {
        let fragment = serde_json::from_str(group.openapi)
            .map_err(|cause| Error::internal(format!("an OpenAPI fragment is not JSON: {cause}")))?;
        merge(&mut document, fragment, "")?;
    }
    for route in groups.iter().flat_map(|group| &group.routes) {
        let operation = &mut document["paths"][route.path][route.method.as_str().to_lowercase()];
        let anonymous = (route.level == Level::Open).then(|| json!({}));
        operation["security"] =
            [json!({ "basic": [] }), json!({ "bearer": [] })].into_iter().chain(anonymous).collect();
        operation["x-distdb-level"] = json!(route.level);
    }
    let paths = document["paths"].as_object_mut().into_iter().flat_map(|paths| paths.values_mut());
    for operation in paths.filter_map(Value::as_object_mut).flat_map(|path| path.values_mut()) {
        if let Some(Value::Object(responses)) = operation.get_mut("responses") {
            responses.entry("default").or_insert_with(|| json!({ "$ref": "#/components/responses/Error" }));
        }
    }
    Ok(document)
}

/// Merges objects key by key. Two fragments must not give different values for one place.
fn merge(into: &mut Value, from: Value, place: &str) -> Result<()> {
    match (into, from) {
        (Value::Object(into), Value::Object(from)) => {
            for (key, value) in from {
                match into.get_mut(&key) {
                    Some(known) => merge(known, value, &format!("{place} {key}"))?,
                    None => drop(into.insert(key, value)),
                }
            }
            Ok(())
        }
        (into, from) if *into == from => Ok(()),
        _ => Err(Error::internal(format!("two OpenAPI fragments define{place}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// The operations that are only in the table, or only in the document.
    fn mismatches(groups: &[Group]) -> Vec<String> {
        let routes = groups.iter().flat_map(|group| &group.routes);
        let served: BTreeSet<_> = routes.map(|route| format!("{} {}", route.method, route.path)).collect();
        let (document, mut documented) = (document(groups).unwrap(), BTreeSet::new());
        for (path, item) in document["paths"].as_object().unwrap() {
            let operations = item.as_object().unwrap().iter().filter(|(_, value)| value.get("responses").is_some());
            documented.extend(operations.map(|(method, _)| format!("{} {path}", method.to_uppercase())));
        }
        served.symmetric_difference(&documented).cloned().collect()
    }

    #[test]
    fn the_document_and_the_table_have_the_same_routes() {
        let mut groups = super::super::groups();
        assert_eq!(mismatches(&groups), [""; 0]);
        let openapi = r#"{"paths": {"/unserved": {"put": {"responses": {}}}}}"#;
        groups.push(Group { routes: vec![Route::get("/undocumented", serve)], openapi });
        assert_eq!(mismatches(&groups), ["GET /undocumented", "PUT /unserved"]);
        groups.push(Group { routes: Vec::new(), openapi: r#"{"info": {"title": "another"}}"# });
        assert_eq!(document(&groups).unwrap_err().message(), "two OpenAPI fragments define info title");
    }
}
