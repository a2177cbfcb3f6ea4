//! `Mcp-Param-*` where only one side knows these headers: they are made for a Modern HTTP server, and checked for any other.

use super::Bridge;
use crate::{
    lock,
    upstream::{Call, Context},
};
use http::StatusCode;
use proto::{
    http1::Fields,
    mcp::{self, Era},
    scan::{self, Body, Envelope, Kind, Sender, loose},
};

const HEADER_MISMATCH: i64 = -32020;

fn read<'m>(message: &'m [u8], sender: Sender, context: &Context) -> Option<Envelope<'m>> {
    match scan::read(message, &context.bounds.scan(), sender).ok()? {
        Body::One(message) => Some(message),
        Body::Batch(_) => None,
    }
}

impl Bridge {
    fn has_params(&self) -> bool {
        self.client.era() == Era::Modern && !self.client.connection.is_held()
    }

    pub(super) async fn add_params(
        &self,
        call: &Envelope<'_>,
        headers: &mut Fields,
        context: &Context,
    ) {
        if self.has_params() {
            if !lock(&self.params).knows(call) {
                let note = |page| self.note_list(&mcp::result(b"0", page), context);
                // The server will say so if a header is missing.
                let _ = Box::pin(self.client.list_tools(context, note)).await;
            }
            lock(&self.params).add(call, headers);
        }
    }

    /// The error for a header that the tool's schema demands, as far as a list has shown that.
    pub(super) fn check_params(&self, call: &Call, context: &Context) -> Option<Vec<u8>> {
        let message = (!self.has_params()).then(|| read(&call.body, Sender::Client, context))??;
        let why = format!(
            "The header {} is missing or differs from its argument",
            lock(&self.params).wrong(&message, &call.headers)?
        );
        Some(mcp::error(None, HEADER_MISMATCH, &why, None))
    }

    pub(super) fn note_params(
        &self,
        method: &str,
        status: StatusCode,
        response: &[u8],
        context: &Context,
    ) {
        if method == "tools/list" {
            self.note_list(response, context);
        } else if !status.is_success()
            && loose::read(response).is_some_and(|read| read.kind == Kind::Error(HEADER_MISMATCH))
        {
            // A schema has changed.
            *lock(&self.params) = Default::default();
        }
    }

    fn note_list(&self, response: &[u8], context: &Context) {
        if let Some(list) = read(response, Sender::Server, context) {
            lock(&self.params).note(&list);
        }
    }
}
