//! `tollgate status` without a gateway: what is protected, what is not, and every exception.

use crate::cli::{
    import::protect::{Coverage, ProtectedServer, UNSEEN, coverage, rules::BaselineFile, shown},
    table::{plain, table},
};
use proto::{policy::outlook::ListedException, printable};
use serde::Serialize;

#[derive(Serialize)]
pub(in crate::cli) struct Protection {
    /// Tells this object from a gateway's status.
    source: &'static str,
    /// `None`: the baseline cannot be used.
    posture: Option<&'static str>,
    #[serde(flatten)]
    coverage: Coverage,
    exceptions: Vec<ServerException>,
    /// Why rules cannot be used. A server does not start without its rules.
    problems: Vec<String>,
}

#[derive(Serialize)]
struct ServerException {
    server: String,
    #[serde(flatten)]
    exception: ListedException,
}

impl Protection {
    pub(in crate::cli) fn read() -> anyhow::Result<Self> {
        let mut status = Self {
            source: "protect",
            posture: None,
            coverage: coverage()?,
            exceptions: Vec::new(),
            problems: Vec::new(),
        };
        status.coverage.warnings.extend(super::unused_policies()?);
        let file = BaselineFile::new()?;
        let baseline = status.usable(file.text().and_then(|text| file.parse(&text)));
        status.posture = baseline.map(|baseline| baseline.posture.as_str());
        for (title, server) in ProtectedServer::titled()? {
            let has_entry = server.present_locations().next().is_some();
            if has_entry && status.usable(server.present_policy()).is_none() {
                continue;
            }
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

    pub(in crate::cli) fn is_fine(&self) -> bool {
        self.problems.is_empty()
    }

    pub(in crate::cli) fn text(&self) -> String {
        let mut parts = vec![self.protected_text(), self.unprotected_text()];
        if !self.exceptions.is_empty() {
            parts.push(self.exceptions_text());
        } else if self.is_fine() {
            parts.push("There are no exceptions.\n".to_owned());
        }
        parts.extend(self.coverage.warnings.iter().map(|own| plain(own) + "\n"));
        let problems = self.problems.iter();
        parts.extend(problems.map(|why| format!("ERROR: {}\n", printable::lines(why))));
        parts.join("\n")
    }

    fn protected_text(&self) -> String {
        if self.coverage.protected.is_empty() {
            return "No server is protected.\n".to_owned();
        }
        let rows = self.coverage.protected.iter().map(|row| {
            let project = row.project.as_deref().map_or("all".to_owned(), shown);
            [
                row.title(),
                row.client.to_owned(),
                project,
                shown(&row.file),
            ]
        });
        let posture = self
            .posture
            .map(|own| format!(", with the posture `{own}`"));
        format!(
            "Protected{}:\n{}",
            posture.unwrap_or_default(),
            table(&["SERVER", "CLIENT", "PROJECT", "FILE"], &[], rows)
        )
    }

    fn unprotected_text(&self) -> String {
        let lines = self.coverage.unprotected.iter().map(|row| {
            let place = shown(row.project.as_ref().unwrap_or(&row.file));
            let why = row.why.as_deref().unwrap_or_default();
            let line = format!("{} ({}, {place}): {why}", row.title(), row.client);
            format!("Not protected: {}\n", plain(&line))
        });
        String::from_iter(lines) + UNSEEN + "\n"
    }

    fn exceptions_text(&self) -> String {
        let rows = self.exceptions.iter().map(|own| {
            let exception = &own.exception;
            let everywhere = exception
                .client
                .as_ref()
                .map(|_| "in every project".to_owned());
            [
                own.server.clone(),
                exception.what.to_string(),
                exception.state.as_str().to_owned(),
                exception.client.clone().unwrap_or_default(),
                exception.project.clone().or(everywhere).unwrap_or_default(),
            ]
        });
        let heading = ["SERVER", "EXCEPTION", "STATE", "CLIENT", "PROJECT"];
        format!(
            "Exceptions (`tollgate protect --revoke SERVER/TOOL` removes one in all folders):\n{}",
            table(&heading, &[], rows)
        )
    }
}
