//! A visit is what an agent does from its start to its end: it opens a session at every target,
//! lists the tools, makes its calls and ends the sessions.
//!
//! The requests follow each other, and the whole visit is counted as one [`Exchange`]. The first
//! request that fails gives the visit its class, and only the sessions are ended after it.

use super::{
    exchange::{Exchange, McpClient, Opening, RequestSpec},
    session::{INITIALIZED, initialize},
};
use crate::{
    check::{self, CheckedReply, Expected},
    plan::call::{Call, Protocol},
    preflight::PAGES_MAX,
    result::Class,
    target::Failure,
};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Response};
use proto::scan::Value;
use std::time::Instant;

/// The outcome of one step of a visit.
type Step<T> = Result<T, CheckedReply>;

struct Visit<'a> {
    client: &'a mut McpClient,
    grant: usize,
    /// The session at each target, where its server has opened one.
    sessions: Vec<Option<HeaderValue>>,
    /// The target of the latest request.
    target: usize,
    /// The id of the latest request.
    id: u64,
    out: Exchange,
}

/// Makes the visit of this number, counted from 0. Returns the target at which it failed, or the
/// first one, and its outcome.
pub async fn run(client: &mut McpClient, number: u64, calls: u32) -> (usize, Exchange) {
    let plan = client.plan.clone();
    let targets = plan.endpoints.len();
    // Visits of one grant may overlap, so each has a range of ids to itself.
    let requests_max = u64::from(calls) + (targets * (PAGES_MAX + 1)) as u64;
    let mut visit = Visit {
        client,
        grant: (number % plan.grants.len().max(1) as u64) as usize,
        sessions: vec![None; targets],
        target: 0,
        id: number * requests_max,
        out: Exchange::begin(),
    };
    let worked = visit.work(number, calls.into()).await;
    let worked = worked.map_err(|reply| (visit.target, reply));
    let ended = visit.end().await;
    let (target, reply) = worked.and(ended).err().unwrap_or((0, CheckedReply::OK));
    let out = Exchange {
        reply,
        done: Instant::now(),
        first_event: None,
        ..visit.out
    };
    (target, out)
}

impl Visit<'_> {
    async fn work(&mut self, number: u64, calls: u64) -> Step<()> {
        let plan = self.client.plan.clone();
        for target in 0..self.sessions.len() {
            self.target = target;
            self.open().await?;
            self.list().await?;
        }
        let targets = self.sessions.len() as u64;
        let weights = plan.weights();
        let total = weights.last().copied().unwrap_or(1);
        // The turns go on from visit to visit, so that short visits also reach every tool.
        for turn in number * calls..(number + 1) * calls {
            self.target = (turn % targets) as usize;
            let call = weights.partition_point(|sum| *sum <= turn / targets % total);
            self.call(&plan.calls[call]).await?;
        }
        Ok(())
    }

    async fn open(&mut self) -> Step<()> {
        let Protocol::Legacy(version) = &self.client.plan.protocol else {
            return self.request("server/discover", None).await.map(drop);
        };
        let body = initialize(version);
        self.out.openings.push(Opening::begin());
        let method = "initialize";
        let reply = self.fetch(method, self.headers(None), body).await?;
        self.sessions[self.target] = reply.headers().get("mcp-session-id").cloned();
        check_response(method, 0, &reply)?;
        let method = "notifications/initialized";
        let reply = self.fetch(method, self.headers(None), INITIALIZED).await?;
        check_accepted(method, &reply)?;
        self.out.note_opened(Instant::now());
        Ok(())
    }

    async fn list(&mut self) -> Step<()> {
        let mut cursor = None;
        for _ in 0..PAGES_MAX {
            let page = self.request("tools/list", cursor.as_deref()).await?;
            let result = Value::new(&page).get("result");
            cursor = None;
            for (key, value) in result.iter().flat_map(|result| result.members()) {
                match &*key {
                    "tools" => self.out.tools_listed += value.elements().count() as u64,
                    "nextCursor" => cursor = value.as_str().map(String::from),
                    _ => {}
                }
            }
            if cursor.is_none() {
                return Ok(());
            }
        }
        let text = format!("tools/list: the list has more than {PAGES_MAX} pages");
        Err(CheckedReply::new(Class::WrongBody, "endless list", &text))
    }

    async fn call(&mut self, call: &Call) -> Step<()> {
        self.id += 1;
        let spec = RequestSpec {
            id: self.id,
            call,
            target: self.target,
            grant: self.grant,
            extra: "",
        };
        let timeout = self.client.plan.args.timeout;
        let session = self.sessions[self.target].as_ref();
        let work = self.client.call(&spec, session, &mut self.out);
        let ended = tokio::time::timeout(timeout, work).await.ok();
        let reply = self.settle(&call.method, ended)?;
        require_ok(&call.method, reply)
    }

    /// Ends every session, also after a failure. An error has the first target that failed.
    async fn end(&mut self) -> Result<(), (usize, CheckedReply)> {
        let mut ended = Ok(());
        for target in 0..self.sessions.len() {
            if self.sessions[target].is_none() {
                continue;
            }
            self.target = target;
            let reply = self.fetch("DELETE", self.headers(None), Bytes::new()).await;
            let checked = reply.and_then(|reply| match reply.status().as_u16() {
                // The protocol lets a server refuse to end sessions.
                405 => Ok(()),
                _ => check_accepted("DELETE", &reply),
            });
            ended = ended.and(checked.map_err(|reply| (target, reply)));
        }
        ended
    }

    /// Sends a request whose only parameter is a cursor, and returns its checked response.
    async fn request(&mut self, method: &str, cursor: Option<&str>) -> Step<Bytes> {
        self.id += 1;
        let call = Call::page(method, cursor);
        let made = {
            let mut rng = self.client.rng.borrow_mut();
            call.make(&self.client.plan.protocol, self.id, "", false, &mut rng)
        };
        let headers = self.headers(Some(&call));
        let reply = self.fetch(method, headers, made.body.into()).await?;
        check_response(method, self.id, &reply)?;
        Ok(reply.into_body())
    }

    fn headers(&self, call: Option<&Call>) -> HeaderMap {
        let session = self.sessions[self.target].as_ref();
        self.client.headers(self.grant, call, session)
    }

    /// Posts a body, or sends DELETE if it is empty. `step` names the request in a failure.
    async fn fetch(
        &mut self,
        step: &str,
        headers: HeaderMap,
        body: Bytes,
    ) -> Step<Response<Bytes>> {
        let verb = if body.is_empty() {
            Method::DELETE
        } else {
            Method::POST
        };
        self.out.bytes.0 += body.len() as u64;
        let timeout = self.client.plan.args.timeout;
        let work = self
            .client
            .fetch(verb, self.target, headers, body, &mut self.out);
        let ended = tokio::time::timeout(timeout, work).await.ok();
        let reply = self.settle(step, ended)?;
        self.out.bytes.1 += reply.body().len() as u64;
        Ok(reply)
    }

    fn settle<T>(&mut self, step: &str, ended: Option<Result<T, Failure>>) -> Step<T> {
        let settled = self.client.settle(self.target, ended);
        settled.map_err(|reply| at_step(step, reply))
    }
}

fn check_response(method: &str, id: u64, reply: &Response<Bytes>) -> Step<()> {
    let expected = Expected {
        id,
        method,
        text: None,
    };
    let checked = check::reply(reply.status().as_u16(), reply.body(), &expected);
    require_ok(method, checked)
}

/// Checks the reply to a message that has no response.
fn check_accepted(step: &str, reply: &Response<Bytes>) -> Step<()> {
    if reply.status().is_success() {
        return Ok(());
    }
    let checked = check::by_status(reply.status().as_u16(), reply.body());
    Err(at_step(step, checked))
}

fn require_ok(step: &str, reply: CheckedReply) -> Step<()> {
    if reply.class == Class::Ok {
        return Ok(());
    }
    Err(at_step(step, reply))
}

/// Names the step of the visit in the text of a failure.
fn at_step(step: &str, reply: CheckedReply) -> CheckedReply {
    let text = format!("{step}: {}", reply.text.as_deref().unwrap_or_default());
    CheckedReply {
        text: Some(text),
        ..reply
    }
}
