//! Grants and headers from files: secrets are never on a command line, where every process of the machine can read them.

use crate::file;
use http::{HeaderMap, HeaderName, HeaderValue};
use std::{collections::HashSet, path::Path};

#[derive(Clone, Debug)]
pub struct Grant {
    /// Its name in reports; to join a gateway's audit log it must be the gateway's id of the grant.
    pub name: String,
    /// `Bearer …`, marked as sensitive.
    pub authorization: HeaderValue,
}

/// Reads `NAME TOKEN` or `TOKEN` a line, or the table that `tollgate grant create --csv` prints.
/// Empty lines and lines that start with `#` are skipped.
///
/// # Errors
/// A sentence that names the file and the line, never the token.
pub fn read(path: &Path) -> Result<Vec<Grant>, String> {
    let text = file::text(path, file::LIST_BYTES_MAX).map_err(|e| {
        format!(
            "cannot read the grants' file {}: {e}; it has one grant a line: NAME TOKEN",
            path.display()
        )
    })?;
    let grants = parse(&text).map_err(|e| format!("{}, {e}", path.display()))?;
    if grants.is_empty() {
        return Err(format!(
            "{} has no grant: write one a line, NAME TOKEN",
            path.display()
        ));
    }
    Ok(grants)
}

/// Reads `NAME: VALUE` a line; empty lines and lines that start with `#` are skipped.
///
/// # Errors
/// A sentence that names the file and the line, never the value.
pub fn headers(path: &Path) -> Result<HeaderMap, String> {
    let named = |error: String| format!("{}, {error}", path.display());
    let text = file::text(path, file::LIST_BYTES_MAX).map_err(|e| named(e.to_string()))?;
    let mut headers = HeaderMap::new();
    for (at, line) in text.lines().enumerate() {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let header = line.split_once(':').and_then(|(name, value)| {
            let name = HeaderName::try_from(name.trim()).ok()?;
            Some((name, HeaderValue::from_str(value.trim()).ok()?))
        });
        let Some((name, mut value)) = header else {
            return Err(named(format!("line {}: write NAME: VALUE", at + 1)));
        };
        value.set_sensitive(true);
        headers.append(name, value);
    }
    Ok(headers)
}

/// A grant as a file has it.
struct Entry {
    line: u64,
    name: Option<String>,
    token: String,
}

fn parse(text: &str) -> Result<Vec<Grant>, String> {
    let mut names = HashSet::new();
    let mut grants = Vec::new();
    for Entry { line, name, token } in table(text).unwrap_or_else(|| list(text))? {
        let name = name.unwrap_or_else(|| format!("grant-{}", grants.len() + 1));
        if !names.insert(name.clone()) {
            return Err(format!("line {line}: the name {name} is taken"));
        }
        let mut authorization =
            HeaderValue::from_str(&format!("Bearer {token}")).map_err(|_| {
                format!("line {line}: the token has characters that no header may have")
            })?;
        authorization.set_sensitive(true);
        grants.push(Grant {
            name,
            authorization,
        });
    }
    Ok(grants)
}

fn list(text: &str) -> Result<Vec<Entry>, String> {
    let mut entries = Vec::new();
    for (line, content) in (1..).zip(text.lines()) {
        let words: Vec<&str> = content.split_whitespace().collect();
        let (name, token) = match words[..] {
            [] => continue,
            [first, ..] if first.starts_with('#') => continue,
            [token] if !token.contains(',') => (None, token),
            [name, token] if !content.contains(',') => (Some(name.to_owned()), token),
            _ => {
                return Err(format!(
                    "line {line}: write NAME TOKEN, or begin a table with the heading id,label,token"
                ));
            }
        };
        let token = token.to_owned();
        entries.push(Entry { line, name, token });
    }
    Ok(entries)
}

/// Reads a table with a column `token`, also as a spreadsheet saves it. `None`: the text is none.
fn table(text: &str) -> Option<Result<Vec<Entry>, String>> {
    b",;\t".iter().find_map(|&delimiter| {
        let mut reader = csv::ReaderBuilder::new()
            .delimiter(delimiter)
            .comment(Some(b'#'))
            .flexible(true)
            .trim(csv::Trim::All)
            .from_reader(text.as_bytes());
        let heading = reader.headers().ok()?.clone();
        let column = |name| {
            heading
                .iter()
                .position(|cell| cell.eq_ignore_ascii_case(name))
        };
        let id = column("id")?;
        let token = column("token")?;
        let entry = |row: csv::StringRecord| {
            let line = row.position().map_or(0, csv::Position::line);
            let cell = |at| {
                row.get(at)
                    .filter(|cell| !cell.is_empty())
                    .map(str::to_owned)
            };
            let token = cell(token).ok_or(format!("line {line}: the column `token` is empty"))?;
            let name = cell(id);
            Ok(Entry { line, name, token })
        };
        // Text has no invalid rows. Each command that appends to the file prints the heading again.
        let rows = reader.records().flatten();
        let rows = rows.filter(|row| *row != heading && row.iter().any(|cell| !cell.is_empty()));
        Some(rows.map(entry).collect())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grants_have_names_and_tokens_stay_out_of_sight() {
        let grants = parse("# mine\nagent-a  secret-1\n\nsecret-2\n").unwrap();
        let names: Vec<&str> = grants.iter().map(|g| g.name.as_str()).collect();
        assert_eq!(names, ["agent-a", "grant-2"]);
        assert_eq!(grants[0].authorization, "Bearer secret-1");
        assert!(!format!("{grants:?}").contains("secret"), "{grants:?}");
        for (text, part) in [
            ("a b c", "line 1"),
            ("a x\na y", "is taken"),
            ("a \u{1}", "characters"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(part), "{error}");
        }
    }

    #[test]
    fn the_table_of_grant_create_is_read_however_it_was_appended_to_or_saved() {
        for text in [
            "id,label,token\na,\"Billing, 1\",t1\nid,label,token\nb,,t2\n",
            "ID;Label;Token\r\na;Billing, 1;t1\r\nb;;t2\r\n;;\r\n",
            "token\tid\nt1\ta\n\nt2 \tb",
        ] {
            let grants = parse(text).unwrap();
            let read = grants
                .iter()
                .map(|grant| (&*grant.name, grant.authorization.to_str().unwrap()));
            assert!(read.eq([("a", "Bearer t1"), ("b", "Bearer t2")]), "{text}");
        }
        assert!(
            parse("id,label,token\na,x,\n")
                .unwrap_err()
                .contains("line 2")
        );
        assert!(parse("a,Billing 1,t1\n").unwrap_err().contains("heading"));
    }

    #[test]
    fn headers_are_read_and_their_values_stay_out_of_sight() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "# key\nX-Api-Key: se:cret\n\n").unwrap();
        let read = headers(file.path()).unwrap();
        assert_eq!(read["x-api-key"], "se:cret");
        assert!(!format!("{read:?}").contains("cret"), "{read:?}");
        std::fs::write(&file, "X-Api-Key: a\nsecret\n").unwrap();
        let error = headers(file.path()).unwrap_err();
        assert!(
            error.contains("line 2") && !error.contains("secret"),
            "{error}"
        );
    }
}
