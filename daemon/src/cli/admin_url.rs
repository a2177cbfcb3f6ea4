//! The flags with which commands reach a gateway over its `admin.tcp`.

use anyhow::{Context as _, ensure};
use daemon_api::client::remote::RemoteAdmin;
use daemon_base::{file, view::ClientTls};
use daemon_config::environment;
use std::path::PathBuf;

const HEADING: &str = "A remote gateway";
const URL_VARIABLE: &str = "TOLLGATE_ADMIN_URL";
const TOKEN_VARIABLE: &str = "TOLLGATE_ADMIN_TOKEN";

#[derive(Debug, Default, clap::Args)]
pub(super) struct AdminUrl {
    /// The `admin.tcp` of a gateway, instead of a socket [default: $TOLLGATE_ADMIN_URL]
    #[arg(long, global = true, value_name = "URL", conflicts_with_all = ["socket", "config"], help_heading = HEADING)]
    admin_url: Option<String>,
    /// A file with your token for that gateway [default: the token in $TOLLGATE_ADMIN_TOKEN]
    #[arg(long, global = true, value_name = "FILE", help_heading = HEADING)]
    admin_token_file: Option<PathBuf>,
    /// The certificates to trust there instead of the system's, PEM
    #[arg(long, global = true, value_name = "FILE", help_heading = HEADING)]
    admin_ca_file: Option<PathBuf>,
    /// Your client certificate for that gateway, PEM
    #[arg(long, global = true, value_name = "FILE", help_heading = HEADING)]
    admin_cert_file: Option<PathBuf>,
    /// Its private key, PEM [default: in --admin-cert-file]
    #[arg(long, global = true, value_name = "FILE", help_heading = HEADING)]
    admin_key_file: Option<PathBuf>,
}

impl AdminUrl {
    /// `None`: the gateway is reached by its socket. A socket that is named comes before the environment.
    pub(super) fn remote(&self, names_socket: bool) -> anyhow::Result<Option<RemoteAdmin>> {
        let variable = |name: &str| environment(name).filter(|value| !value.trim().is_empty());
        let url = self.admin_url.clone();
        let Some(url) = url.or_else(|| variable(URL_VARIABLE).filter(|_| !names_socket)) else {
            ensure!(
                self.admin_token_file.is_none() && self.admin_cert_file.is_none(),
                "a token or certificate needs --admin-url: whoever can open the socket is admin"
            );
            return Ok(None);
        };
        let token = match &self.admin_token_file {
            Some(path) => Some(file::token(path).with_context(|| path.display().to_string())?),
            None => variable(TOKEN_VARIABLE),
        };
        ensure!(
            token.is_some() || self.admin_cert_file.is_some(),
            "{url} needs your token, in {TOKEN_VARIABLE} or --admin-token-file, or your --admin-cert-file"
        );
        let with_key = |cert: &PathBuf| {
            let key = self.admin_key_file.as_ref().unwrap_or(cert);
            (cert.clone(), key.clone())
        };
        let files = ClientTls {
            ca_file: self.admin_ca_file.clone(),
            identity: self.admin_cert_file.as_ref().map(with_key),
        };
        RemoteAdmin::new(url.trim(), token.as_deref().map(str::trim), &files).map(Some)
    }
}
