//! Checks before any load: targets are reachable, accept the tokens and have the tools.

use crate::{
    drive::{
        exchange::{Exchange, McpClient},
        session::{INITIALIZED, initialize},
    },
    machine,
    plan::{Plan, call::Call, call::Protocol},
    result::ClockOffset,
    target::Failure,
};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method};
use loadtest_server::{Rng, unix_ms};
use serde_json::Value;
use std::{sync::Arc, time::Duration};
use strsim::levenshtein as distance;

/// Most pages of a tool list that are read.
pub const PAGES_MAX: usize = 100;
/// Grants that are tried; beyond, one bad token shows in the results.
const GRANTS_TRIED: usize = 64;
/// Samples of a target's clock and the pause between them: a little more than a second together.
const CLOCK_SAMPLES: u32 = 60;
const CLOCK_PAUSE: Duration = Duration::from_millis(20);
/// Most time for a reply.
const REPLY_MAX: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub struct TargetInfo {
    pub protocol: Protocol,
    pub servers: Vec<Option<String>>,
    pub tools: Vec<String>,
    /// The error with which the first target has answered `tools/list`, as JSON.
    pub list_error: Option<String>,
    pub clocks: Vec<Clock>,
}

/// Bounds of a target's clock minus ours, ms, from its `Date` headers.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Clock(Option<(i64, i64)>);

impl Clock {
    /// A `Date` that came with a reply: the clock showed some moment of that second between our sending and reading.
    pub fn add_date(&mut self, date_s: u64, sent_ms: u64, read_ms: u64) {
        let date_ms = date_s as i64 * 1000;
        let (low, high) = (date_ms - read_ms as i64, date_ms + 999 - sent_ms as i64);
        self.0 = Some(match self.0 {
            // Clocks that were set in between leave nothing in common: the newest one counts.
            Some((l, h)) if l.max(low) <= h.min(high) => (l.max(low), h.min(high)),
            _ => (low, high),
        });
    }

    /// The estimate, if there was any `Date`.
    pub fn offset(&self) -> Option<ClockOffset> {
        let (low, high) = self.0?;
        Some(ClockOffset {
            offset_ms: low + (high - low) / 2,
            error_ms: ((high - low) as u64).div_ceil(2),
        })
    }
}

/// Seconds since 1970 of an HTTP date (IMF-fixdate, RFC 9110 §5.6.7).
fn http_date(text: &str) -> Option<u64> {
    let date = jiff::fmt::rfc2822::parse(text).ok()?;
    date.timestamp().as_second().try_into().ok()
}

/// Checks every target.
///
/// # Errors
/// A sentence that says what to do.
pub fn check_targets(
    plan: &Plan,
    protocol: Option<Protocol>,
    unlisted: bool,
) -> Result<TargetInfo, String> {
    let runtime = machine::runtime()?;
    runtime.block_on(async {
        let protocol = match protocol {
            Some(protocol) => protocol,
            None => detect_protocol(plan).await?,
        };
        let plan = Arc::new(Plan {
            protocol: protocol.clone(),
            workers: 1,
            threads: 1,
            ..plan.clone()
        });
        let mut info = TargetInfo {
            protocol,
            servers: Vec::new(),
            tools: Vec::new(),
            list_error: None,
            clocks: Vec::new(),
        };
        for target in 0..plan.endpoints.len() {
            let mut probe = Probe::new(plan.clone(), target);
            let tools = probe.tools(0).await?;
            let called = plan.calls.iter().filter_map(|c| c.tool.as_deref());
            for tool in called.filter(|_| !unlisted) {
                check_tool(tool, &tools, &probe.url())?;
            }
            if target == 0 {
                info.tools = tools;
                info.list_error = probe.list_error.take();
                // Visits list the tools with every token anyway, and report one that is rejected.
                let tried = plan.visit_calls.map_or(GRANTS_TRIED, |_| 1);
                for grant in 1..plan.grants.len().min(tried) {
                    Probe::new(plan.clone(), target).tools(grant).await?;
                }
            }
            info.servers.push(probe.server.take());
            info.clocks.push(probe.clock);
        }
        Ok(info)
    })
}

async fn detect_protocol(plan: &Plan) -> Result<Protocol, String> {
    let modern = Arc::new(Plan {
        protocol: Protocol::Modern,
        ..plan.clone()
    });
    let mut probe = Probe::new(modern, 0);
    let (status, reply) = probe.request(0, "server/discover", "{}", None).await?;
    if status == 200 && reply.get("result").is_some() {
        return Ok(Protocol::Modern);
    }
    check_token(&probe, 0, status)?;
    Ok(Protocol::with_sessions())
}

/// Whether the first target gives a session to a client with this plan.
///
/// # Errors
/// A sentence: the system is out of descriptors.
pub fn has_sessions(plan: &Arc<Plan>) -> Result<bool, String> {
    let mut probe = Probe::new(plan.clone(), 0);
    Ok(machine::runtime()?.block_on(async {
        let Ok(Some(id)) = probe.open(0, plan.protocol.version()).await else {
            return false;
        };
        let headers = probe.client.headers(0, None, Some(&id));
        let _ = probe.send(Method::DELETE, headers, Bytes::new()).await;
        true
    }))
}

/// A rejected token is an error; the caller decides about everything else.
fn check_token(probe: &Probe, grant: usize, status: u16) -> Result<(), String> {
    let url = probe.url();
    match (status, probe.client.plan.grants.get(grant)) {
        (401 | 403, None) => Err(format!(
            "{url} requires a token (HTTP {status}): write it into a file, `NAME TOKEN` a line, and name it with --grants"
        )),
        (401 | 403, Some(grant)) => Err(format!(
            "{url} rejected the token of `{}` (HTTP {status}): is it complete, not expired, and meant for this server?",
            grant.name
        )),
        _ => Ok(()),
    }
}

/// A tool must be listed; else the nearest name is suggested.
fn check_tool(tool: &str, tools: &[String], url: &str) -> Result<(), String> {
    if tools.is_empty() || tools.iter().any(|t| t == tool) {
        return Ok(());
    }
    let nearest = tools.iter().min_by_key(|t| distance(t, tool));
    let near = nearest.filter(|t| distance(t, tool) <= tool.len() / 2 + 1);
    let advice = near.map_or(String::new(), |t| format!(" Did you mean `{t}`?"));
    let shown: Vec<&str> = tools.iter().take(30).map(String::as_str).collect();
    let more = if tools.len() > shown.len() {
        ", …"
    } else {
        ""
    };
    Err(format!(
        "{url} lists no tool `{tool}`.{advice} It has: {}{more}. (--unlisted calls it all the same.)",
        shown.join(", ")
    ))
}

/// Measures every target's clock, for a second and a little: only a `Date` that has just changed is precise.
///
/// # Errors
/// A sentence: a target cannot be reached.
pub fn clocks(plan: &Plan) -> Result<Vec<Clock>, String> {
    let runtime = machine::runtime()?;
    let plan = Arc::new(plan.clone());
    runtime.block_on(async {
        let mut probes: Vec<Probe> = (0..plan.endpoints.len())
            .map(|target| Probe::new(plan.clone(), target))
            .collect();
        for _ in 0..CLOCK_SAMPLES {
            for probe in &mut probes {
                // Any reply has a date; this one neither costs quota nor opens anything.
                let headers = probe.client.headers(0, None, None);
                probe.send(Method::OPTIONS, headers, Bytes::new()).await?;
            }
            tokio::time::sleep(CLOCK_PAUSE).await;
        }
        Ok(probes.into_iter().map(|g| g.clock).collect())
    })
}

/// Requests to one target before the load.
pub struct Probe {
    client: McpClient,
    target: usize,
    pub server: Option<String>,
    pub clock: Clock,
    list_error: Option<String>,
}

impl Probe {
    pub fn new(plan: Arc<Plan>, target: usize) -> Self {
        Self {
            client: McpClient::new(plan, 1),
            target,
            server: None,
            clock: Clock::default(),
            list_error: None,
        }
    }

    fn url(&self) -> String {
        let endpoint = self.client.plan.endpoints.get(self.target);
        endpoint.map(|e| e.url.clone()).unwrap_or_default()
    }

    /// Every tool that this grant sees.
    ///
    /// # Errors
    /// A sentence that says what to do.
    pub async fn tools(&mut self, grant: usize) -> Result<Vec<String>, String> {
        let session = match self.client.plan.protocol.clone() {
            Protocol::Modern => None,
            Protocol::Legacy(version) => self.open(grant, &version).await?,
        };
        let mut tools = Vec::new();
        let mut params = "{}".to_owned();
        for _ in 0..PAGES_MAX {
            let (status, reply) = self
                .request(grant, "tools/list", &params, session.as_ref())
                .await?;
            check_token(self, grant, status)?;
            let Some(page) = reply.pointer("/result/tools").and_then(Value::as_array) else {
                // Not every server has a list. It is needed only to choose the tool for a run.
                self.list_error = reply.get("error").map(Value::to_string);
                break;
            };
            let names = page.iter().filter_map(|t| t.get("name")?.as_str());
            tools.extend(names.map(str::to_owned));
            match reply.pointer("/result/nextCursor") {
                Some(cursor) => params = format!(r#"{{"cursor":{cursor}}}"#),
                None => break,
            }
        }
        if let Some(id) = session {
            let headers = self.client.headers(grant, None, Some(&id));
            let _ = self.send(Method::DELETE, headers, Bytes::new()).await;
        }
        Ok(tools)
    }

    async fn open(&mut self, grant: usize, version: &str) -> Result<Option<HeaderValue>, String> {
        let headers = self.client.headers(grant, None, None);
        let (status, head, reply) = self
            .send(Method::POST, headers, initialize(version))
            .await?;
        check_token(self, grant, status)?;
        if status != 200 || reply.get("result").is_none() {
            let advice = match status {
                502..=504 => "is the server behind this gateway running?",
                _ => "is the path right?",
            };
            return Err(format!(
                "{} replied neither to server/discover nor to initialize as MCP servers do (HTTP {status}: {reply}): {advice}",
                self.url()
            ));
        }
        self.set_name(reply.pointer("/result/serverInfo"));
        let session = head.get("mcp-session-id").cloned();
        let headers = self.client.headers(grant, None, session.as_ref());
        self.send(Method::POST, headers, INITIALIZED).await?;
        Ok(session)
    }

    fn set_name(&mut self, info: Option<&Value>) {
        let name = info.and_then(|info| info.get("name")?.as_str());
        self.server = name.map(str::to_owned).or(self.server.take());
    }

    /// Sends one request; returns the HTTP status and the reply (null where it was no JSON).
    ///
    /// # Errors
    /// A sentence: the target cannot be reached.
    pub async fn request(
        &mut self,
        grant: usize,
        method: &str,
        params: &str,
        session: Option<&HeaderValue>,
    ) -> Result<(u16, Value), String> {
        let call = Call::parse(&format!("{method} {params}"))?;
        let protocol = self.client.plan.protocol.clone();
        let made = call.make(&protocol, 1, "", false, &mut Rng::new(1));
        let headers = self.client.headers(grant, Some(&call), session);
        let (status, _, reply) = self.send(Method::POST, headers, made.body.into()).await?;
        self.set_name(reply.pointer("/result/_meta/io.modelcontextprotocol~1serverInfo"));
        Ok((status, reply))
    }

    async fn send(
        &mut self,
        method: Method,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<(u16, HeaderMap, Value), String> {
        let (sent, url) = (unix_ms(), self.url());
        let mut out = Exchange::begin();
        let work = self
            .client
            .fetch(method, self.target, headers, body, &mut out);
        let reply = tokio::time::timeout(REPLY_MAX, work).await;
        let reply = reply.map_err(|_| {
            format!(
                "{url} did not answer within {} s: is it an MCP endpoint, and not overloaded?",
                REPLY_MAX.as_secs()
            )
        })?;
        let (head, body) = reply.map_err(|e| unreachable(&url, &e))?.into_parts();
        let date = head
            .headers
            .get(http::header::DATE)
            .and_then(|d| http_date(d.to_str().ok()?));
        if let Some(date) = date {
            self.clock.add_date(date, sent, unix_ms());
        }
        let reply = serde_json::from_slice(&body).unwrap_or(Value::Null);
        Ok((head.status.as_u16(), head.headers, reply))
    }
}

fn unreachable(url: &str, failure: &Failure) -> String {
    let advice = match failure.code {
        "refused" => {
            "is the server running, and is this its port? (`tollgate-loadtest upstream` starts one to try)"
        }
        "not-http" | "closed" => "does it speak HTTP here, and is it http:// or https://?",
        "unreachable" | "timeout" => "is the address right, and does a firewall stand between?",
        "http" => "does it speak this version of HTTP here? (--http2 mostly needs https://)",
        _ => return format!("{url} cannot be reached: {failure}"),
    };
    format!("{url} cannot be reached ({failure}): {advice}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_read() {
        assert_eq!(
            http_date("Sun, 06 Nov 1994 08:49:37 GMT"),
            Some(784_111_777)
        );
        assert_eq!(
            http_date("Tue, 29 Feb 2028 00:00:00 GMT"),
            Some(1_835_395_200)
        );
        assert_eq!(http_date("Thu, 01 Jan 1970 00:00:00 GMT"), Some(0));
        for text in [
            "",
            "Sun",
            "Sun, x Nov 1994 08:49:37 GMT",
            "Sun, 06 Nov 1994 08:49",
        ] {
            assert_eq!(http_date(text), None, "{text}");
        }
    }

    #[test]
    fn a_clock_is_bounded_by_every_date_that_was_seen() {
        // The target is 250 ms ahead; each reply takes 10 ms.
        let mut clock = Clock::default();
        assert_eq!(clock.offset(), None);
        for at in (1_000_000..1_002_000).step_by(20) {
            clock.add_date((at + 5 + 250) / 1000, at, at + 10);
        }
        let offset = clock.offset().unwrap();
        assert!(
            offset.offset_ms.abs_diff(250) <= offset.error_ms,
            "{offset:?}"
        );
        assert!(offset.error_ms <= 25, "{offset:?}");
    }

    #[test]
    fn a_mistyped_tool_is_suggested() {
        let tools = ["echo", "generate_image"].map(String::from);
        let error = check_tool("genrate_image", &tools, "u").unwrap_err();
        assert!(error.contains("Did you mean `generate_image`?"), "{error}");
        let error = check_tool("zzzzzzzzzz", &tools, "u").unwrap_err();
        assert!(!error.contains("Did you mean"), "{error}");
        assert_eq!(check_tool("echo", &tools, "u"), Ok(()));
        assert_eq!(distance("kitten", "sitting"), 3);
    }
}
