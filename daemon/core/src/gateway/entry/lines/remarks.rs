//! What the user, who is also the operator, is told of failures and of their policy.

use super::LineFront;
use crate::{
    gateway::request::sole_client::RequestReport,
    servers::upstream::{ErrorKind, http::credentials},
};
use daemon_base::logs::tell_user;
use http::StatusCode;
use proto::scan::{Kind, Object, loose};

impl LineFront {
    /// The response, or else why there is none. A gateway keeps the reason of a failure for its operator, who is the user here.
    pub(super) fn explained(
        &self,
        response: Result<Vec<u8>, String>,
        status: StatusCode,
        report: &RequestReport,
    ) -> Result<Vec<u8>, String> {
        if let Some(advice) = &self.client.advice_after_401
            && status == StatusCode::UNAUTHORIZED
        {
            return Err(format!("The server answered {status}. {advice}"));
        }
        // The gateway's own errors can be read, so a response that cannot is the server's.
        let is_result = |response: &Vec<u8>| {
            loose::read(response).is_none_or(|reply| reply.kind == Kind::Result)
        };
        if let Some(why) = report.take_failure()
            && !response.as_ref().is_ok_and(is_result)
        {
            return Err(why);
        }
        let server = self.caller.caller.upstream.as_ref();
        if let (401 | 403 | 407, Some(target)) = (
            status.as_u16(),
            server.and_then(|(server, _)| server.http()),
        ) {
            let rejection = credentials::rejection(target, status);
            if response.is_err() || rejection.kind == ErrorKind::OAuth {
                return Err(format!("The server cannot be used: {}", rejection.detail));
            }
        }
        response
    }

    /// Compares the names in the policy with the first list of tools, if that has only one page.
    pub(super) fn warn_of_unmatched_names(&self, response: &[u8]) {
        let response = Object::read(response).unwrap_or_default();
        let result = response.child("result");
        if result.get("tools").is_none()
            || self.has_listed.replace(true)
            || result.text("nextCursor").is_some()
        {
            return;
        }
        let caller = &self.caller.caller;
        let binding = caller.grant.servers.get(&caller.server);
        let catalog = &self.worker.shared.catalog;
        let names = catalog.names();
        if names
            .iter()
            .any(|(server, listed)| catalog.may_hide_tools(server, listed))
        {
            return;
        }
        if let Some(policy) = binding.and_then(|binding| binding.policy.as_ref()) {
            let names = names.values().flatten().map(String::as_str);
            let problems = policy.unmatched(&names.collect());
            let text = proto::policy::report::problems_text(&problems, &policy.name);
            text.lines().for_each(tell_user);
        }
    }
}
