//! What a person pastes into an MCP client so that it uses a grant.

use crate::{Visit, ui};
use daemon_base::client_setups::client_setups;
use maud::{Markup, html};

/// The URL of all servers of a grant, as a client on the reader's machine would name it.
fn endpoints(visit: &Visit) -> String {
    let (url, host) = visit.api.public_names();
    if let Some(url) = url {
        return format!("{url}/mcp");
    }
    let Some((address, is_tls)) = visit.console.site.clients else {
        return "http://GATEWAY/mcp".to_owned();
    };
    let scheme = if is_tls { "https" } else { "http" };
    match host {
        // Only a proxy can lead a public name to this listener.
        Some(host) if address.ip().is_loopback() => return format!("https://{host}/mcp"),
        Some(host) if host.contains(':') => return format!("{scheme}://{host}/mcp"),
        Some(host) => return format!("{scheme}://{host}:{}/mcp", address.port()),
        None => {}
    }
    match address.ip().is_unspecified() {
        true => format!("{scheme}://{}:{}/mcp", visit.host.host(), address.port()),
        false => format!("{scheme}://{address}/mcp"),
    }
}

/// The URL for a grant with these servers, and a name for the client's entry.
pub(super) fn endpoint<'s>(visit: &Visit, servers: &[&'s str]) -> (String, &'s str) {
    match servers {
        [only] => (format!("{}/{only}", endpoints(visit)), only),
        _ => (endpoints(visit), "tollgate"),
    }
}

/// One block for each client; the style sheet shows the one that is chosen.
pub(super) fn blocks(visit: &Visit, servers: &[&str], token: &str) -> Markup {
    let (url, name) = endpoint(visit, servers);
    let clients = client_setups(&url, name, Some(token));
    let options: Vec<_> = clients.iter().map(|own| (own.client, own.client)).collect();
    html! {
        div.clients.stack.pad {
            (ui::field::segments("client", "Client", &options, options[0].0))
            @for (index, setup) in clients.iter().enumerate() {
                (ui::code(&format!("client-{index}"), setup.place, &setup.content))
            }
        }
    }
}
