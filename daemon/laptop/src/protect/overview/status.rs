//! `tollgate status` without a gateway: what is protected, what is not, and every exception.

use crate::protect::{
    Coverage, ProtectedServer, WrapChecks, coverage, hook::near_rules, rules::BaselineFile,
};
use proto::policy::outlook::ListedException;
use serde::Serialize;

#[derive(Serialize)]
pub struct Protection {
    /// Tells this object from a gateway's status.
    source: &'static str,
    /// `None`: the baseline cannot be used.
    pub posture: Option<&'static str>,
    #[serde(flatten)]
    pub coverage: Coverage,
    pub exceptions: Vec<ServerException>,
    /// Why rules cannot be used. A server does not start without its rules.
    pub problems: Vec<String>,
}

#[derive(Serialize)]
pub struct ServerException {
    pub server: String,
    #[serde(flatten)]
    pub exception: ListedException,
}

impl Protection {
    pub fn read(checks: WrapChecks) -> anyhow::Result<Self> {
        let mut status = Self {
            source: "protect",
            posture: None,
            coverage: coverage(checks)?,
            exceptions: Vec::new(),
            problems: Vec::new(),
        };
        status.coverage.warnings.extend(super::unused_policies()?);
        let file = BaselineFile::new()?;
        let baseline = status.usable(file.text().and_then(|text| file.parse(&text)));
        status.posture = baseline.map(|baseline| baseline.posture.as_str());
        for (title, server) in ProtectedServer::titled()? {
            let has_entry = server.is_hooked() || server.present_locations().next().is_some();
            if has_entry && status.usable(server.present_policy()).is_none() {
                continue;
            }
            if has_entry {
                let void = status.usable(server.void_rules()).unwrap_or_default();
                status.coverage.warnings.extend(void);
            }
            let near = status.usable(near_rules(&server)).unwrap_or_default();
            status.coverage.warnings.extend(near);
            for exception in status.usable(server.exceptions()).unwrap_or_default() {
                let server = title.clone();
                status
                    .exceptions
                    .push(ServerException { server, exception });
            }
        }
        Ok(status)
    }

    /// Notes an error once, since all servers share that of the baseline.
    fn usable<T>(&mut self, read: anyhow::Result<T>) -> Option<T> {
        let problem = read.as_ref().err().map(|error| format!("{error:#}"));
        let new = problem.filter(|problem| !self.problems.contains(problem));
        self.problems.extend(new);
        read.ok()
    }

    pub fn is_fine(&self) -> bool {
        self.problems.is_empty()
    }
}
