//! The console's files, which the build script bundles into the binary.

use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
    server::http::{
        parameters::shorten,
        request::Request,
        response::Response,
        table::{Group, Level, Route},
    },
};
use hyper::{
    StatusCode,
    header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, ETAG, HeaderValue, IF_NONE_MATCH, REFERRER_POLICY},
};
use xxhash_rust::xxh3::xxh3_64;

/// The URL path, content type and content of a file.
type Asset = (&'static str, &'static str, &'static [u8]);

/// Empty if the binary was built without npm.
static BUNDLE: &[Asset] = include!(concat!(env!("OUT_DIR"), "/console/assets.rs"));

static WITHOUT_CONSOLE: &[Asset] = &[(
    "/",
    "text/html; charset=utf-8",
    b"<!doctype html>\n<html lang=\"en\">\n<title>distdb</title>\n<h1>distdb</h1>\n\
      <p>This binary was built without the console. Install Node.js 26 or later and npm, \
      then run <code>touch build.rs</code> and build again.</p>\n\
      <p>The API works without it: see <a href=\"/openapi.json\">/openapi.json</a>.</p>\n</html>\n",
)];

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
    img-src 'self' data:; font-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'none'";

pub(super) fn group() -> Group {
    let routes = vec![
        Route::get("/", serve).with_level(Level::Open),
        Route::get("/assets/{file}", serve).with_level(Level::Open),
    ];
    Group { routes, openapi: include_str!("console.json") }
}

/// The files with their entity tags, which each core computes once.
struct Files(Vec<(Asset, String)>);

impl Default for Files {
    fn default() -> Files {
        let assets = if BUNDLE.is_empty() { WITHOUT_CONSOLE } else { BUNDLE };
        Files(assets.iter().map(|asset| (*asset, format!("\"{:016x}\"", xxh3_64(asset.2)))).collect())
    }
}

/// Ignores the query string, as browsers expect of static files.
async fn serve(request: Request) -> Result<Response> {
    let (files, path) = (request.state::<Files>(), request.uri().path());
    let Some(((_, content_type, content), tag)) = files.0.iter().find(|(asset, _)| asset.0 == path) else {
        let error = Error::new(SqlState::UNDEFINED_OBJECT, format!("there is no {}", shorten(path)));
        return Err(error.with_hint("The console is at /."));
    };
    let cached = request.headers().get(IF_NONE_MATCH).and_then(|tags| tags.to_str().ok());
    let response = match cached.is_some_and(|tags| tags.contains(tag.as_str())) {
        true => Response::new(content_type, "").with_status(StatusCode::NOT_MODIFIED),
        false => Response::new(content_type, *content),
    };
    let tag = HeaderValue::try_from(tag).map_err(|cause| Error::internal("a bad entity tag").with_cause(cause))?;
    // The names carry no hash, so a browser must ask whether its copy is current.
    Ok(response
        .with_header(ETAG, tag)
        .with_header(CACHE_CONTROL, HeaderValue::from_static("no-cache"))
        .with_header(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY))
        .with_header(REFERRER_POLICY, HeaderValue::from_static("no-referrer")))
}
