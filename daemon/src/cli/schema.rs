//! `tollgate schema`: the JSON Schemas of the configuration and of the policies' dialects, and the admin API's OpenAPI
//! document.

use anyhow::Context;
use daemon_admin::serving::openapi::DOCUMENT as OPENAPI_DOCUMENT;
use daemon_base::terminal::print;
use std::{fs, path::PathBuf, process::ExitCode};

pub const EXAMPLES: &str = "Examples:
  tollgate schema --out schemas
  tollgate schema --openapi > admin-api.json";

/// The name and the text of a file in `config/schema/`, which a tidy test writes from the types that read such a document.
pub(super) type SchemaFile = (&'static str, &'static str);

macro_rules! schema_file {
    ($name:literal) => {
        (
            $name,
            include_str!(concat!("../../../config/schema/", $name)),
        )
    };
}

pub(super) const CONFIG: SchemaFile = schema_file!("config.json");
pub(super) const DIALECTS: [SchemaFile; 3] = [
    schema_file!("native.json"),
    schema_file!("intercept.json"),
    schema_file!("catalogue.json"),
];

/// Arguments of `tollgate schema`.
#[derive(Debug, clap::Args)]
pub struct SchemaArgs {
    /// Directory to write the schemas into; without it the configuration's goes to standard output
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Print the OpenAPI document of the admin API instead
    #[arg(long, conflicts_with = "out")]
    openapi: bool,
}

/// Runs `tollgate schema`.
pub fn run(args: SchemaArgs) -> anyhow::Result<ExitCode> {
    if args.openapi {
        print(OPENAPI_DOCUMENT.as_bytes())?;
        return Ok(ExitCode::SUCCESS);
    }
    let Some(dir) = args.out else {
        print(CONFIG.1.as_bytes())?;
        return Ok(ExitCode::SUCCESS);
    };
    fs::create_dir_all(&dir).with_context(|| format!("{}", dir.display()))?;
    for (name, text) in [CONFIG].into_iter().chain(DIALECTS) {
        let path = dir.join(name);
        fs::write(&path, text).with_context(|| format!("{}", path.display()))?;
    }
    Ok(ExitCode::SUCCESS)
}
