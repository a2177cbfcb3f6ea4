//! The variables that a command got from its client without the entry naming them. The gateway passes on only those under
//! `pass_env`.

use super::placeholders::{is_name, is_word};

/// Variables without which commands do not reach the network where there is a proxy, an authority or a package
/// source of one's own.
#[rustfmt::skip]
const NETWORK: &[&str] = &[
    "HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "all_proxy", "no_proxy",
    "SSL_CERT_FILE", "SSL_CERT_DIR", "NODE_EXTRA_CA_CERTS", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE",
    "PIP_CERT", "PIP_INDEX_URL", "UV_NATIVE_TLS", "UV_INDEX_URL", "UV_DEFAULT_INDEX",
    "NPM_CONFIG_REGISTRY", "npm_config_registry",
];

/// Variables that select an account, a cluster, a display or an installation, and hold no secret themselves. Without them a
/// command would act on another one.
#[rustfmt::skip]
const SURROUNDINGS: &[&str] = &[
    "AWS_PROFILE", "AWS_REGION", "AWS_DEFAULT_REGION", "AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE",
    "AZURE_CONFIG_DIR", "CLOUDSDK_CONFIG", "GOOGLE_APPLICATION_CREDENTIALS", "GOOGLE_CLOUD_PROJECT",
    "KUBECONFIG", "DOCKER_HOST", "DOCKER_CONTEXT", "DOCKER_CONFIG", "SSH_AUTH_SOCK",
    "DISPLAY", "WAYLAND_DISPLAY", "XAUTHORITY", "DBUS_SESSION_BUS_ADDRESS", "TZ",
    "XDG_RUNTIME_DIR", "XDG_CONFIG_HOME", "XDG_DATA_HOME", "XDG_CACHE_HOME",
    "JAVA_HOME", "NODE_PATH", "PYTHONPATH", "VIRTUAL_ENV", "PLAYWRIGHT_BROWSERS_PATH",
];

/// The variables of this process that such a command would miss. `arguments` are without what the client fills in.
pub(crate) fn inherited(passes_environment: bool, arguments: &[String]) -> Vec<String> {
    let mut names = NETWORK.to_vec();
    if passes_environment {
        names.extend(SURROUNDINGS);
        // `docker run -e NAME`
        let options = arguments.windows(2);
        let options = options.filter(|pair| matches!(&*pair[0], "-e" | "--env"));
        names.extend(options.map(|pair| &*pair[1]));
        // `sh -c 'server $NAME'`
        let used = arguments.iter().flat_map(|text| text.split('$').skip(1));
        names.extend(
            used.filter_map(|text| text.trim_start_matches('{').split(|c| !is_word(c)).next()),
        );
    }
    names.retain(|name| is_name(name) && std::env::var_os(name).is_some());
    // Every command gets the first two, and a shell sets the third itself.
    names.retain(|name| !["PATH", "HOME", "PWD"].contains(name));
    names.into_iter().map(str::to_owned).collect()
}
