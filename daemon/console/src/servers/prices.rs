//! The card of a server's prices. Its form changes one price, and keeps the rest of the server.

use crate::{
    Failure, Reply, Visit, resources,
    ui::{
        self, Tone,
        field::{Field, hidden},
        list::table,
    },
};
use daemon_base::terminal::capital;
use daemon_config::{
    documents::{StoredServer, unplaced},
    raw::{CountedPrice, Money, Price},
};
use http::StatusCode;
use maud::{Markup, html};
use proto::admin::{
    control::{Put, Written},
    servers::Tools,
};
use proto_ledger::control::Kind;
use serde::Deserialize;

/// Most prices that are listed. The table of tools has every tool's price.
const LISTED_MAX: usize = 50;

/// The form. The page's address can fill it in.
#[derive(Default, Deserialize)]
#[serde(default)]
struct PriceForm {
    name: String,
    tool: String,
    price: String,
    times: String,
    default: String,
    remove: bool,
}

impl PriceForm {
    fn of(server: &str, tool: &str, price: &Price) -> Self {
        let (amount, times, default) = match price {
            Price::Fixed(amount) => (amount, None, None),
            Price::Counted(counted) => (&counted.price, counted.times.clone(), counted.default),
        };
        Self {
            name: server.to_owned(),
            tool: tool.to_owned(),
            price: amount.to_string(),
            times: times.unwrap_or_default(),
            default: default.map(|count| count.to_string()).unwrap_or_default(),
            remove: false,
        }
    }

    fn url(&self, visit: &Visit) -> String {
        let query = [
            ("name", &*self.name),
            ("tool", &self.tool),
            ("price", &self.price),
            ("times", &self.times),
            ("default", &self.default),
        ];
        visit.url_with("servers/show", &query)
    }

    /// The value under `prices`.
    fn entry(&self) -> Result<Price, String> {
        if self.tool.trim().is_empty() {
            return Err("Name a tool, or write `*` for all tools.".to_owned());
        }
        let price: Money = self.price.parse()?;
        let argument = self.times.trim().trim_start_matches("args.");
        let times = format!("args.{argument}");
        let default = match (argument, self.default.trim()) {
            ("", "") => return Ok(Price::Fixed(price)),
            ("", _) => {
                return Err("A default count needs the argument that it stands for.".to_owned());
            }
            (_, "") => None,
            (_, count) => Some(CountedPrice::count(count)?),
        };
        Ok(Price::Counted(CountedPrice {
            price,
            times: Some(times),
            default,
        }))
    }
}

/// `document` is that of a server which the cluster stores.
pub(super) fn card(visit: &Visit, name: &str, document: Option<&str>, tools: &Tools) -> Markup {
    let form: PriceForm = visit.query().unwrap_or_default();
    let is_editable = document.is_some() && visit.may_add();
    let server = StoredServer::read(document.unwrap_or_default().as_bytes()).unwrap_or_default();
    let prices = server.fields.prices.unwrap_or_default().0;
    let action = visit.url("servers/price");
    let listed = prices.iter().take(LISTED_MAX);
    let listed: Vec<_> = listed
        .map(|(tool, price)| PriceForm::of(name, tool, price))
        .collect();
    let decimals = ui::words::decimals_of(listed.iter().map(|shown| shown.price.as_str()));
    let rows = html! { @for shown in &listed {
        @let tool = &shown.tool;
        tr {
            td.key { b { (ui::text(tool)) } }
            td.key { (ui::words::padded(&shown.price, decimals)) @if !shown.times.is_empty() { " × " (ui::text(&shown.times)) } @if !shown.default.is_empty() { " (default " (shown.default) ")" } }
            td.num { @if is_editable {
                form.row.unbroken method="post" action=(action) data-in-place {
                    (visit.token()) (hidden("name", name)) (hidden("tool", tool))
                    a.button.small.push href={ (shown.url(visit)) "#price" } { "Edit" }
                    button.button.small name="remove" value="true" { "Remove" }
                }
            } }
        }
    } };
    let body = html! {
        @if !prices.is_empty() { (table(&[("Tool or pattern", ""), ("Price of a call", ""), ("", "")], rows)) }
        div.pad.stack.tight {
            @if prices.len() > LISTED_MAX { p.muted { "The server has " (prices.len() - LISTED_MAX) " more prices." } }
            @for warning in tools.warnings.iter().take(LISTED_MAX) { (ui::notice(Tone::Warn, ui::message(&capital(warning)))) }
            p.muted {
                "A grant's budget counts only the calls of tools that have a price."
                " A call that leaves out the argument has the default of the tool's schema, or else the default count. Without either, a budget denies it."
                @if document.is_none() { " This server is defined in a file: write its " code { "prices" } " there." }
            }
            @if is_editable {
                form.filters #price method="post" action=(action) data-in-place {
                    (visit.token()) (hidden("name", name))
                    (Field::new("tool", "Tool", &form.tool).placeholder("A name, or *").suggest("priced-tools"))
                    (Field::new("price", "Price", &form.price).placeholder("0.04"))
                    (Field::new("times", "Times argument", &form.times).placeholder("none"))
                    (Field::new("default", "Default count", &form.default).placeholder("none"))
                    button.button { "Set the price" }
                }
                datalist #priced-tools { @for tool in &tools.tools { option value=(tool.name) {} } }
            }
        }
    };
    ui::card("Prices", html! {}, body)
}

async fn write(visit: &Visit, form: &PriceForm) -> Result<Written, Failure> {
    let refused = |why: String| Failure::new(StatusCode::UNPROCESSABLE_ENTITY, why);
    let (server, document) = resources::one(visit, Kind::Server, &form.name).await?;
    let document = document.and_then(|text| StoredServer::read(text.as_bytes()).ok());
    let mut document =
        document.ok_or_else(|| refused("This server is defined in a file.".to_owned()))?;
    let mut prices = document.fields.prices.take().unwrap_or_default();
    if form.remove {
        prices.0.retain(|(tool, _)| tool.value != form.tool);
    } else {
        prices.set(form.tool.trim(), unplaced(form.entry().map_err(refused)?));
    }
    if !prices.is_empty() {
        document.fields.prices = Some(prices);
    }
    let put = Put {
        kind: Kind::Server,
        name: form.name.clone(),
        if_version: server.version,
        allow_shadow: false,
    };
    visit.call_with(put, document.to_bytes()).await
}

pub(super) async fn save(visit: Visit) -> Reply {
    visit.require::<Put>()?;
    let form: PriceForm = visit.form()?;
    let verb = if form.remove { "removed" } else { "saved" };
    match write(&visit, &form).await {
        Ok(written) => {
            let sentence = format!("The price of `{}` is {verb}.", form.tool.trim());
            resources::report(&visit, &super::url(&visit, &form.name), sentence, &written)
        }
        Err(failure) => {
            let why = resources::without_places(&failure.message);
            let sentence = format!("The price is not {verb}. {why}");
            visit.redirect(&form.url(&visit), Tone::Bad, sentence)
        }
    }
}
