//! Web pages as clients: browsers ask first whether a page may call the gateway and read its replies (Fetch standard, "CORS
//! protocol"). They send no token with that question.

use crate::gateway::{ENDPOINT, ResponseBody, SharedState, check_origin};
use daemon_base::net::http_io::Response;
use http::{Method, StatusCode};
use proto::http1::{FieldName, Fields, RequestHead};
use std::net::SocketAddr;

/// Headers of replies that pages need beside those that they always see.
const READABLE: &str = "Mcp-Session-Id, MCP-Protocol-Version, WWW-Authenticate, Retry-After";
const METHODS: &str = "GET, POST, DELETE";
/// Where clients with OAuth try to register.
pub const REGISTER: &str = "/register";
/// For how many seconds a browser need not ask again.
const ASKED_AGAIN_S: &str = "600";

/// A page whose origin may call the gateway.
pub struct Page {
    origin: String,
    /// The headers that it wants to send, if this is the browser's question.
    wanted: Option<String>,
}

impl Page {
    /// The page that sends this request, if its origin is allowed. Any other is refused as every request of its kind. Health
    /// and metrics are not for pages.
    pub fn of(shared: &SharedState, request: &RequestHead, local: SocketAddr) -> Option<Self> {
        let (headers, path) = (&request.headers, request.uri.path());
        if !path.starts_with(ENDPOINT) && path != "/mcp" && path != REGISTER {
            return None;
        }
        check_origin(shared, &request.uri, headers, local).ok()?;
        let asks = request.method == Method::OPTIONS
            && headers.named("access-control-request-method").is_some();
        let wanted = headers.named("access-control-request-headers");
        Some(Self {
            origin: headers.get(FieldName::Origin)?.into(),
            wanted: asks.then(|| wanted.unwrap_or_default().into()),
        })
    }

    /// The answer to the browser's question, if this is one. What the page sends is checked when it comes.
    pub fn preflight(&self) -> Option<Response<ResponseBody>> {
        let wanted = self.wanted.as_ref()?;
        let mut response = Response::new(ResponseBody::full(""));
        response.status = StatusCode::NO_CONTENT;
        let headers = &mut response.headers;
        headers.insert_named("access-control-allow-methods", METHODS);
        headers.insert_named("access-control-allow-headers", wanted);
        headers.insert_named("access-control-max-age", ASKED_AGAIN_S);
        self.let_read(headers);
        Some(response)
    }

    /// Lets the page read a reply with these headers.
    pub fn let_read(&self, headers: &mut Fields) {
        headers.insert_named("access-control-allow-origin", &self.origin);
        headers.insert_named("access-control-expose-headers", READABLE);
        headers.append_named("vary", "Origin");
    }
}
