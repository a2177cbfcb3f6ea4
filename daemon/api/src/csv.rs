//! Replies as tables for a spreadsheet.

use proto::{
    admin::{access::AccessList, usage::Totals},
    printable,
};

/// The rows under a heading. No cell can be taken for a formula.
pub fn of_access(list: &AccessList) -> Vec<u8> {
    let mut writer = csv::Writer::from_writer(printable::CSV_START.to_vec());
    // Memory takes every row.
    let _ = writer.write_record([
        "kind",
        "caller",
        "person_name",
        "person_email",
        "access",
        "grant",
        "restrictions",
        "details",
        "claims_time",
    ]);
    for row in &list.rows {
        let cells = [
            row.kind.as_str(),
            &row.caller,
            row.names.person_name.as_deref().unwrap_or_default(),
            row.names.person_email.as_deref().unwrap_or_default(),
            row.access.as_str(),
            &row.grant,
            &row.restrictions.join(" "),
            &row.details.join(" | "),
            row.claims_time.as_deref().unwrap_or_default(),
        ];
        let _ = writer.write_record(cells.map(printable::cell));
    }
    writer.into_inner().unwrap_or_default()
}

/// The rows under a heading. No cell can be taken for a formula.
pub fn of_totals(totals: &Totals) -> Vec<u8> {
    let column = |name: &str| totals.by.iter().position(|own| own == name);
    let names = if column("person").is_some() { 2 } else { 0 };
    let heading = totals.by.iter().map(String::as_str);
    let heading = heading.chain(["person_name", "person_email"].into_iter().take(names));
    let heading = heading.chain(["calls", "denied", "failed", "cost", "incomplete"]);
    let mut writer = csv::Writer::from_writer(printable::CSV_START.to_vec());
    // Memory takes every row.
    let _ = writer.write_record(heading);
    for row in &totals.rows {
        let date = column("day").map(|column| &row.key[column]);
        let own_day = totals.days.iter().find(|day| Some(&day.date) == date);
        let incomplete = own_day.map_or_else(
            || totals.days.iter().any(|day| day.incomplete),
            |day| day.incomplete,
        );
        let person = [&row.names.person_name, &row.names.person_email]
            .map(|own| own.as_deref().unwrap_or_default());
        let texts = row
            .key
            .iter()
            .map(String::as_str)
            .chain(person.into_iter().take(names));
        let counts = [row.sums.calls, row.sums.denied, row.sums.failed].map(|own| own.to_string());
        let rest = [row.sums.cost.clone(), incomplete.to_string()];
        let _ = writer.write_record(texts.map(printable::cell).chain(counts).chain(rest));
    }
    writer.into_inner().unwrap_or_default()
}
