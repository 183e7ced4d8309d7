//! Serves the console's static files, which `build.rs` embeds from `assets/`.
//!
//! They need no token: they contain no data, and the pages call the public API with the user's token.

use std::{collections::HashMap, sync::LazyLock};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::Full;
use ring::digest::{SHA256, digest};
use tonic::body::Body;

const ROOT: &str = "/console/";
const TEXT: &str = "text/plain; charset=utf-8";

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      frame-ancestors 'none'; base-uri 'none'; form-action 'none'; require-trusted-types-for 'script'";

/// Path below [`ROOT`], content type and content.
const FILES: &[(&str, &str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/console_assets.rs"));

static ASSETS: LazyLock<HashMap<&str, Asset>> = LazyLock::new(|| {
    let assets = FILES.iter().map(|&(name, content_type, content)| {
        let hash = URL_SAFE_NO_PAD.encode(digest(&SHA256, content));
        let asset = Asset {
            content_type,
            content,
            etag: format!("\"{hash}\""),
        };
        (name, asset)
    });
    assets.collect()
});

struct Asset {
    content_type: &'static str,
    content: &'static [u8],
    etag: String,
}

/// The link that opens the console signed in. Browsers do not send the fragment to the server.
pub fn link(origin: &str, token: Option<&str>) -> String {
    match token {
        Some(token) => format!("{origin}{ROOT}#token={token}"),
        None => format!("{origin}{ROOT}"),
    }
}

/// The response to a request for the console; `None` for any other path.
pub fn respond<B>(request: &Request<B>) -> Option<Response<Body>> {
    let name = match request.uri().path() {
        "/console" => None,
        ROOT => Some("index.html"),
        path => Some(path.strip_prefix(ROOT)?),
    };
    let method = request.method();
    let mut response = match name.map(|name| ASSETS.get(name)) {
        _ if method != Method::GET && method != Method::HEAD => {
            let mut response = plain(StatusCode::METHOD_NOT_ALLOWED, b"expected GET or HEAD\n");
            set(&mut response, header::ALLOW, "GET, HEAD");
            response
        }
        None => {
            let mut response = plain(StatusCode::TEMPORARY_REDIRECT, b"");
            set(&mut response, header::LOCATION, ROOT);
            response
        }
        Some(None) => plain(StatusCode::NOT_FOUND, b"the console has no such file\n"),
        Some(Some(asset)) => asset.response(request.headers()),
    };
    // The names have no version, so browsers must revalidate to see an upgrade.
    set(&mut response, header::CACHE_CONTROL, "no-cache");
    set(&mut response, header::CONTENT_SECURITY_POLICY, POLICY);
    set(&mut response, header::X_CONTENT_TYPE_OPTIONS, "nosniff");
    set(&mut response, header::REFERRER_POLICY, "no-referrer");
    Some(response.map(|content| match *method {
        Method::HEAD => Body::empty(),
        _ => Body::new(Full::new(Bytes::from_static(content))),
    }))
}

type StaticResponse = Response<&'static [u8]>;

impl Asset {
    fn response(&self, request: &HeaderMap) -> StaticResponse {
        // Proxies that compress mark the tag as weak, and clients may list several.
        let cached = request.get_all(header::IF_NONE_MATCH).iter();
        let mut cached = cached.filter_map(|tags| tags.to_str().ok());
        let mut response = match cached.any(|tags| tags.contains(&self.etag)) {
            true => plain(StatusCode::NOT_MODIFIED, b""),
            false => plain(StatusCode::OK, self.content),
        };
        set(&mut response, header::CONTENT_TYPE, self.content_type);
        set(&mut response, header::ETAG, &self.etag);
        response
    }
}

fn plain(status: StatusCode, content: &'static [u8]) -> StaticResponse {
    let mut response = Response::new(content);
    *response.status_mut() = status;
    set(&mut response, header::CONTENT_TYPE, TEXT);
    response
}

fn set(response: &mut StaticResponse, name: header::HeaderName, value: &str) {
    let value = HeaderValue::from_str(value).expect("the values are printable ASCII");
    response.headers_mut().insert(name, value);
}
