//! `tollgate import`

mod client;

use crate::{
    cli::{LOCAL_ENDPOINTS, grant::mint, new_file},
    clock, config,
};
use anyhow::{Context, bail};
use client::{Client, Found, Setting, Target};
use proto::grant::encode_token;
use serde_json::{Map, Value, json};
use std::{
    fs,
    io::Write as _,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    process::ExitCode,
};

/// Arguments of `tollgate import`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "The client's new configuration, with tokens that are shown nowhere else, goes to standard \
                        output; the gateway's configuration and its secrets into files."
)]
pub struct ImportArgs {
    /// The client's configuration: a file with `mcpServers` or `servers`
    #[arg(value_name = "FILE", default_value = ".mcp.json")]
    file: PathBuf,
    /// Directory for tollgate.yaml and secrets/
    #[arg(long, value_name = "DIR", default_value = ".")]
    out: PathBuf,
    /// Overwrite files that exist
    #[arg(long)]
    force: bool,
}

/// The gateway's configuration.
const CONFIG: &str = "tollgate.yaml";
/// Directory of secrets beside it.
const SECRETS: &str = "secrets";
/// The policy that every imported grant gets.
const POLICY: &str = "allow-all";
/// Longest label of a grant.
const LABEL_BYTES: usize = 128;

/// Variables without which commands do not reach the network where there is a proxy or an authority of one's own. The
/// client passed them on, and the gateway only does if they are named.
const NETWORK: [&str; 12] = [
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "ALL_PROXY",
    "NO_PROXY",
    "http_proxy",
    "https_proxy",
    "all_proxy",
    "no_proxy",
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
    "NODE_EXTRA_CA_CERTS",
    "REQUESTS_CA_BUNDLE",
];

/// What an import makes.
struct Import {
    config: String,
    /// Files under [`SECRETS`]: names and contents.
    secrets: Vec<(String, String)>,
    /// The client's new configuration, as JSON.
    client: String,
}

/// Runs `tollgate import`.
pub fn run(args: ImportArgs) -> anyhow::Result<ExitCode> {
    let shown = args.file.display();
    let read = fs::read_to_string(&args.file).with_context(|| format!("{shown}"))?;
    let from = std::path::absolute(&args.file)?;
    let base = from.parent().unwrap_or(Path::new("/"));
    let client = client::read(&read, base).with_context(|| format!("{shown}"))?;
    let import = import(&client, &shown.to_string())?;
    write(&import, &args.out, args.force)?;

    let path = args.out.join(CONFIG);
    for remark in &client.remarks {
        eprintln!("remark: {remark}");
    }
    eprintln!(
        "remark: every imported server has the policy `{POLICY}`, which allows every tool: tighten it"
    );
    let files = import.secrets.len();
    eprintln!(
        "written: {} and {files} files in {}",
        path.display(),
        args.out.join(SECRETS).display()
    );
    let code = match config::load(&path, 1) {
        Ok(loaded) => {
            loaded
                .remarks
                .iter()
                .for_each(|remark| eprintln!("{remark}"));
            eprintln!("next: tollgate serve --config {}", path.display());
            ExitCode::SUCCESS
        }
        Err(problems) => {
            problems.iter().for_each(|problem| eprintln!("{problem}"));
            ExitCode::from(1)
        }
    };
    eprintln!("The client's new configuration, with its tokens (they are shown this once):");
    println!("{}", import.client);
    Ok(code)
}

fn import(client: &Client, from: &str) -> anyhow::Result<Import> {
    let mut secrets = vec![("identity".to_owned(), encode_token(&clock::random()))];
    let (mut servers, mut grants) = (Map::new(), Vec::new());
    let mut replaced = Map::new();
    for server in &client.servers {
        servers.insert(server.name.clone(), target(server, &mut secrets));
        let (token, hash) = mint();
        grants.push(json!({
            "id": server.name,
            "label": label(from, &server.written),
            "token_sha256": hash.to_string(),
            "servers": { &server.name: POLICY },
        }));
        let entry = json!({
            "type": "http",
            "url": format!("{LOCAL_ENDPOINTS}/{}", server.name),
            "headers": { "Authorization": format!("Bearer {token}") },
        });
        replaced.insert(server.written.clone(), entry);
    }
    let policy = json!({ "version": "1", "default": "allow", "tools": {} });
    let is_command = |server: &Found| matches!(server.target, Target::Stdio { .. });
    let same_user = match client.servers.iter().any(is_command) {
        true => {
            "# `same_user`: commands run as you, as your client ran them. Delete it where the gateway is a service.\n"
        }
        false => "",
    };
    let config = format!(
        "# Imported from {}. `tollgate check` shows what it means; config/full.yaml has every key.\n\n\
         {same_user}{}\n\
         # Allows every tool: replace it by what each agent may do.\n{}\n\
         # One grant a server; the tokens are in the client's configuration, only their hashes are here.\n{}\n{}",
        from.replace(['\n', '\r'], " "),
        config::yaml(&json!({ "servers": servers })),
        config::yaml(&json!({ "policies": { POLICY: { "inline": policy } } })),
        config::yaml(&json!({ "grants": grants })),
        config::yaml(&json!({ "identity_secret": { "file": format!("{SECRETS}/identity") } })),
    );
    // Everything else of the client's document stays.
    let mut document = client.document.clone();
    document[client.key] = replaced.into();
    if let Some(document) = document.as_object_mut() {
        // The values that the client requested for `inputs` are in the gateway's files now.
        document.shift_remove("inputs");
    }
    Ok(Import {
        config,
        secrets,
        client: serde_json::to_string_pretty(&document)?,
    })
}

fn label(from: &str, written: &str) -> String {
    let mut label = format!("{written} (imported from {from})");
    label.retain(|c| !c.is_control());
    label.truncate(label.floor_char_boundary(LABEL_BYTES));
    label
}

fn target(server: &Found, secrets: &mut Vec<(String, String)>) -> Value {
    let mut settings = |settings: &[(String, Setting)]| -> Map<String, Value> {
        let mut written = |(name, setting): &(String, Setting)| {
            let value = match setting {
                Setting::Plain(value) => json!(value),
                Setting::Secret(value) => {
                    let file = secret_name(&server.name, name, secrets);
                    secrets.push((file.clone(), value.clone()));
                    json!({ "file": format!("{SECRETS}/{file}") })
                }
            };
            (name.clone(), value)
        };
        settings.iter().map(&mut written).collect()
    };
    let mut target = match &server.target {
        Target::Http { url, headers } => json!({ "url": url, "headers": settings(headers) }),
        Target::Stdio {
            command,
            args,
            env,
            dir,
        } => {
            let is_new = |name: &&str| !env.iter().any(|(known, _)| known == name);
            let passed = NETWORK.iter().copied().filter(is_new);
            let passed = passed.filter(|name| std::env::var_os(name).is_some());
            let passed: Vec<&str> = passed.collect();
            json!({
                "command": command, "args": args, "env": settings(env), "pass_env": passed, "dir": dir,
                "same_user": true,
            })
        }
    };
    if let Some(target) = target.as_object_mut() {
        let empty = |value: &Value| {
            matches!(value, Value::Null) || *value == json!({}) || *value == json!([])
        };
        target.retain(|_, value| !empty(value));
    }
    target
}

/// A file's name that no other secret has.
fn secret_name(server: &str, name: &str, secrets: &[(String, String)]) -> String {
    let name = client::plain(name, "_-", 100);
    client::unused(format!("{server}.{name}"), |name| {
        let mut names = secrets.iter().map(|(name, _)| name);
        names.any(|other| other.eq_ignore_ascii_case(name))
    })
}

fn write(import: &Import, out: &Path, force: bool) -> anyhow::Result<()> {
    let secrets = out.join(SECRETS);
    let config = out.join(CONFIG);
    let files = import.secrets.iter().map(|(name, _)| secrets.join(name));
    let present: Vec<_> = files
        .chain([config.clone()])
        .filter(|path| path.symlink_metadata().is_ok())
        .map(|path| path.display().to_string())
        .collect();
    if !present.is_empty() && !force {
        bail!("{}: exists already; --force overwrites", present.join(", "));
    }
    fs::create_dir_all(out).with_context(|| format!("{}", out.display()))?;
    if !secrets.is_dir() {
        fs::DirBuilder::new()
            .mode(0o700)
            .create(&secrets)
            .with_context(|| format!("{}", secrets.display()))?;
    }
    for (name, value) in &import.secrets {
        // Without a line end a value that ends with one would lose it.
        write_new(&secrets.join(name), &format!("{value}\n"), 0o600)?;
    }
    write_new(&config, &import.config, 0o644)
}

fn write_new(path: &Path, content: &str, mode: u32) -> anyhow::Result<()> {
    new_file(path, mode)
        .and_then(|mut file| file.write_all(content.as_bytes()))
        .with_context(|| format!("{}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    const SAMPLE: &str = r#"{
        "globalShortcut": "Ctrl+Space",
        "mcpServers": {
            "my images": {"command": "cat", "args": ["-u"], "env": {"ACEDATACLOUD_API_TOKEN": "hunter2", "LOG": "info"}},
            "web": {"type": "http", "url": "https://x.example/mcp",
                    "headers": {"Authorization": "Bearer hunter3", "X-Key": "hunter4"}}
        }
    }"#;

    fn imported(dir: &Path) -> Import {
        let client = client::read(SAMPLE, Path::new("/home/ada")).unwrap();
        let import = import(&client, ".mcp.json").unwrap();
        write(&import, dir, false).unwrap();
        import
    }

    #[test]
    fn secrets_go_to_private_files_and_tokens_to_the_client_only() {
        let dir = tempfile::tempdir().unwrap();
        let import = imported(dir.path());
        assert!(!import.config.contains("hunter"), "{}", import.config);
        assert!(!import.config.contains("tg_"), "{}", import.config);
        let secret = dir.path().join("secrets/my-images.ACEDATACLOUD_API_TOKEN");
        assert_eq!(fs::read_to_string(&secret).unwrap(), "hunter2\n");
        assert_eq!(
            fs::metadata(&secret).unwrap().permissions().mode() & 0o777,
            0o600
        );
        let directory = fs::metadata(dir.path().join("secrets")).unwrap();
        assert_eq!(directory.permissions().mode() & 0o777, 0o700);
        let client: serde_json::Value = serde_json::from_str(&import.client).unwrap();
        assert_eq!(client["globalShortcut"], "Ctrl+Space");
        let images = &client["mcpServers"]["my images"];
        assert_eq!(images["url"], "http://127.0.0.1:7420/mcp/my-images");
        assert!(
            images["headers"]["Authorization"]
                .as_str()
                .unwrap()
                .starts_with("Bearer tg_")
        );
        assert!(images.get("env").is_none() && images.get("command").is_none());
    }

    #[test]
    fn what_is_written_loads_and_lets_each_token_use_its_server() {
        let dir = tempfile::tempdir().unwrap();
        let import = imported(dir.path());
        let loaded = config::load(&dir.path().join(CONFIG), 1)
            .unwrap_or_else(|problems| panic!("{problems:#?}\n{}", import.config));
        let remarks: Vec<_> = loaded.remarks.iter().map(ToString::to_string).collect();
        assert!(remarks.is_empty(), "{remarks:#?}");
        let view = &loaded.view;
        assert_eq!(view.grants.len(), 2);
        for grant in view.grants.values() {
            let bindings: Vec<_> = grant.servers.iter().collect();
            let [(server, binding)] = bindings.as_slice() else {
                panic!("one server a grant")
            };
            assert_eq!(***server, *grant.id);
            assert!(binding.policy.as_ref().unwrap().lists("any_tool"));
        }
    }

    #[test]
    fn a_gateway_that_gets_the_clients_file_says_what_to_do() {
        let vs_code = r#"{"servers": {"a": {"type": "stdio", "command": "cat"}}}"#;
        for text in [SAMPLE, vs_code] {
            let problems = config::load_text(text, Path::new("/"), 1).unwrap_err();
            assert_eq!(problems.len(), 1, "{problems:?}");
            assert!(problems[0].problem.message.contains("`tollgate import`"));
        }
    }

    #[test]
    fn nothing_is_overwritten_unasked() {
        let dir = tempfile::tempdir().unwrap();
        let import = imported(dir.path());
        let refused = write(&import, dir.path(), false).unwrap_err().to_string();
        assert!(refused.contains("--force"), "{refused}");
        let secret = dir.path().join("secrets/identity");
        fs::set_permissions(&secret, fs::Permissions::from_mode(0o644)).unwrap();
        write(&import, dir.path(), true).unwrap();
        assert_eq!(
            fs::metadata(&secret).unwrap().permissions().mode() & 0o777,
            0o600
        );
    }

    #[test]
    fn a_label_is_cut_at_a_character() {
        assert!(label(&"é".repeat(300), "x\ny").len() <= 128);
    }
}
