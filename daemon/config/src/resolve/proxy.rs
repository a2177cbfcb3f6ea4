//! The outbound proxy of a server: named, or taken from the environment.

use super::Resolver;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use daemon_base::view::{DefinedIn, PoolKey, Proxy, ProxyVariables};
use http::HeaderValue;
use percent_encoding::percent_decode_str;
use proto::doc::Spanned;
use url::Url;

/// Lower case comes first, as in curl.
const HTTPS_PROXY: [&str; 2] = ["https_proxy", "HTTPS_PROXY"];
const HTTP_PROXY: [&str; 2] = ["http_proxy", "HTTP_PROXY"];
const NO_PROXY: [&str; 2] = ["no_proxy", "NO_PROXY"];

const FORM: &str = "expected a URL such as http://proxy.example.com:3128, with `/`, `?` and `#` in a password written as \
                    %2F, %3F and %23";

impl Resolver<'_> {
    /// Gives a server's connections their proxy. No problem quotes its URL, which may hold a password.
    pub(super) fn proxy(&mut self, typed: Option<&Spanned<String>>, to: &mut PoolKey) {
        let Some(typed) = typed else {
            to.unused_proxy = self.proxy_variable(to).map(|(name, _)| name);
            return;
        };
        if has_password_in_clear(typed) {
            let message = "keep the password of `proxy` in an environment variable: http://user:${PASSWORD}@…";
            match self.origin {
                DefinedIn::File => self.warning(typed.at, message),
                DefinedIn::Cluster => self.error(typed.at, message),
            }
        }
        let proxy = match self.filled(typed, typed.at, &[]).as_deref() {
            None | Some("none" | "") => return,
            Some("env") => {
                to.proxy_variables = Some(self.proxy_variables().into());
                match self.proxy_variable(to) {
                    Some((name, url)) => parse(&url).map_err(|why| format!("{name}: {why}")),
                    None => return,
                }
            }
            // Otherwise a misspelt `env` would be the name of a host.
            Some(word) if !word.contains(':') => Err(
                "`proxy` is `env`, `none` or a URL such as http://proxy.example.com:3128".into(),
            ),
            Some(url) => parse(url).map_err(|why| format!("`proxy`: {why}")),
        };
        to.proxy = proxy
            .map_err(|why| self.error(typed.at, why))
            .ok()
            .map(Into::into);
    }

    /// The name and the value of the variable that names a proxy for this server.
    fn proxy_variable(&self, to: &PoolKey) -> Option<(&'static str, String)> {
        let variable = self.first_variable(if to.tls { HTTPS_PROXY } else { HTTP_PROXY });
        variable.filter(|_| !self.proxy_variables().is_direct(to))
    }

    /// A variable that cannot be read is an error only where the configured URL itself needs it.
    fn proxy_variables(&self) -> ProxyVariables {
        let proxy = |names| Some(parse(&self.first_variable(names)?.1).ok()?.into());
        ProxyVariables {
            https: proxy(HTTPS_PROXY),
            http: proxy(HTTP_PROXY),
            no_proxy: self.first_variable(NO_PROXY).unwrap_or_default().1,
        }
    }

    fn first_variable(&self, names: [&'static str; 2]) -> Option<(&'static str, String)> {
        let mut set = names
            .into_iter()
            .filter_map(|name| Some((name, (self.sources.env)(name)?)));
        set.find(|(_, value)| !value.trim().is_empty())
    }
}

/// Whether a proxy's URL, as it was typed, has a password that no variable fills in.
pub fn has_password_in_clear(typed: &str) -> bool {
    let url = typed.split_once("://").map_or(typed, |(_, rest)| rest);
    let password = url
        .rsplit_once('@')
        .and_then(|(credentials, _)| credentials.split_once(':'));
    password.is_some_and(|(user, password)| {
        let is_one_variable =
            user.starts_with("${env") && password.ends_with('}') && !password.contains(':');
        !password.is_empty() && !password.contains("${") && !is_one_variable
    })
}

fn parse(text: &str) -> Result<Proxy, &'static str> {
    let url = match text.contains("://") {
        true => Url::parse(text),
        false => Url::parse(&format!("http://{}", text.trim())),
    };
    let url = url.map_err(|_| FORM)?;
    let tls = match url.scheme() {
        "http" => false,
        "https" => true,
        _ => return Err("only proxies with http:// or https:// are supported, not SOCKS"),
    };
    let (Some(host), Some(port), "/", None, None) = (
        url.host_str(),
        url.port_or_known_default(),
        url.path(),
        url.query(),
        url.fragment(),
    ) else {
        return Err(FORM);
    };
    let credentials = format!("{}:{}", url.username(), url.password().unwrap_or_default());
    let encoded = STANDARD.encode(percent_decode_str(&credentials).collect::<Vec<_>>());
    let mut authorization = HeaderValue::try_from(format!("Basic {encoded}")).map_err(|_| FORM)?;
    authorization.set_sensitive(true);
    Ok(Proxy {
        tls,
        host: host.trim_matches(['[', ']']).to_owned(),
        port,
        authorization: (credentials != ":").then_some(authorization),
    })
}
