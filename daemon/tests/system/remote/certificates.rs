//! Certificates as people make them, of servers and for the gateway.

use daemon_base::settings::TlsFiles;
use daemon_tests_support::{
    legacy_server::{Server, ordinary},
    program,
    setups::{
        protect::{Laptop, SHOP},
        remote::{Setup, tollgate_with},
    },
};
use serde_json::{Value, json};
use std::path::PathBuf;
use tempfile::TempDir;

/// A certificate and its key.
pub struct Pair {
    pub cert: PathBuf,
    key: PathBuf,
    _dir: TempDir,
}

impl Pair {
    fn empty() -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self {
            cert: dir.path().join("cert.pem"),
            key: dir.path().join("key.pem"),
            _dir: dir,
        }
    }

    /// The output of `openssl req -x509`, which is marked as an authority unless an extension says otherwise.
    pub fn self_signed(name: &str, extensions: &[&str]) -> Self {
        let pair = Self::empty();
        let mut openssl = program("openssl");
        openssl
            .args("req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj".split(' '));
        openssl
            .arg(format!("/O=Tests/CN={name}"))
            .arg("-out")
            .arg(&pair.cert)
            .arg("-keyout")
            .arg(&pair.key);
        openssl.args(
            extensions
                .iter()
                .flat_map(|extension| ["-addext", extension]),
        );
        let output = openssl.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        pair
    }

    fn tls(&self, client: Option<&Pair>) -> std::sync::Arc<rustls::ServerConfig> {
        let files = TlsFiles {
            cert: self.cert.clone(),
            key: self.key.clone(),
            client_ca: client.map(|client| client.cert.clone()),
            client_required: true,
        };
        daemon_base::net::tls::server_config(&files, &[]).unwrap()
    }

    /// The keys for a server with this certificate, which wants that of `client`.
    pub fn serve(&self, client: Option<&Pair>) -> Value {
        let config = self.tls(client);
        let layer = move |tcp| {
            rustls::StreamOwned::new(rustls::ServerConnection::new(config.clone()).unwrap(), tcp)
        };
        let port = Server::start_on(layer, ordinary).address.port();
        json!({ "url": format!("https://localhost:{port}/mcp"), "ca_file": self.cert })
    }
}

const LOCALHOST: &str = "subjectAltName=DNS:localhost";
const NO_AUTHORITY: &str = "basicConstraints=critical,CA:FALSE";

#[test]
fn a_self_signed_certificate_serves_as_ca_file() {
    for (name, extensions) in [
        ("any", &[LOCALHOST][..]),
        ("localhost", &[]),
        ("localhost", &[NO_AUTHORITY]),
    ] {
        let pair = Pair::self_signed(name, extensions);
        Setup::new(pair.serve(None)).works_on_every_way();
    }
}

#[test]
fn it_is_trusted_only_itself_for_its_name_and_until_it_expires() {
    let (shown, twin) = (
        Pair::self_signed("localhost", &[LOCALHOST]),
        Pair::self_signed("localhost", &[LOCALHOST]),
    );
    let mut server = shown.serve(None);
    server["ca_file"] = json!(twin.cert);
    Setup::new(server).fails_with("its certificate is not trusted: name that certificate");

    for (name, extensions) in [
        ("localhost", &["subjectAltName=DNS:other.test"][..]),
        ("localhost.test", &[]),
    ] {
        let misnamed = Pair::self_signed(name, extensions);
        Setup::new(misnamed.serve(None)).fails_with("its certificate is for another name");
    }

    let (expired, key) = (Pair::empty(), rcgen::KeyPair::generate().unwrap());
    let mut params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    params.not_after = rcgen::date_time_ymd(2020, 1, 1);
    std::fs::write(&expired.cert, params.self_signed(&key).unwrap().pem()).unwrap();
    std::fs::write(&expired.key, key.serialize_pem()).unwrap();
    Setup::new(expired.serve(None)).fails_with("its certificate has expired");
}

#[test]
fn a_server_that_wants_a_client_certificate_gets_it_or_says_so() {
    let own = Pair::self_signed("localhost", &[LOCALHOST]);
    let [client, stranger] =
        ["gateway", "stranger"].map(|name| Pair::self_signed(name, &[NO_AUTHORITY]));
    let mut server = own.serve(Some(&client));
    Setup::new(server.clone()).fails_with("it wants a client certificate");
    (server["cert_file"], server["key_file"]) = (json!(stranger.cert), json!(stranger.key));
    Setup::new(server.clone()).fails_with("it does not accept the client certificate");
    (server["cert_file"], server["key_file"]) = (json!(client.cert), json!(client.key));
    Setup::new(server).works_on_every_way();

    for (key, sentence) in [
        (&stranger.key, "is not that of the first certificate"),
        (&client.cert, "there is no private key"),
    ] {
        let mut tools = tollgate_with(&[]);
        tools
            .args(["tools", "https://localhost:1/mcp", "--cert-file"])
            .arg(&client.cert)
            .arg("--key-file")
            .arg(key);
        let said = String::from_utf8(tools.output().unwrap().stderr).unwrap();
        assert!(said.contains(sentence), "{said}");
    }
}

#[test]
fn a_protected_url_trusts_the_authorities_of_its_client_beside_the_usual_ones() {
    let [own, other] = ["own", "other"].map(|name| Pair::self_signed(name, &[LOCALHOST]));
    let entry = json!({ "type": "http", "url": own.serve(None)["url"] });
    let laptop = Laptop::of(SHOP, &json!({ "demo": entry }));
    laptop.protect("--yes").unwrap();
    let mut entry = laptop.json(SHOP)["mcpServers"]["demo"].take();
    for (variables, part) in [
        (json!({ "NODE_EXTRA_CA_CERTS": own.cert }), "serverInfo"),
        (json!({ "CODEX_CA_CERTIFICATE": own.cert }), "serverInfo"),
        (
            json!({ "NODE_EXTRA_CA_CERTS": other.cert }),
            "is not trusted",
        ),
        (
            json!({ "NODE_EXTRA_CA_CERTS": other.cert, "SSL_CERT_FILE": own.cert }),
            "serverInfo",
        ),
        (
            json!({ "NODE_EXTRA_CA_CERTS": "gone.pem", "SSL_CERT_FILE": own.cert }),
            "serverInfo",
        ),
    ] {
        entry["env"] = variables;
        let reply = laptop
            .start_entry("home/shop", &entry)
            .request("initialize", &json!({}));
        assert!(reply.to_string().contains(part), "{entry}: {reply}");
    }
}

/// No test has a key of the system's authorities, so only the error shows that there are any.
#[test]
fn under_codex_the_systems_authorities_stay_beside_ssl_cert_file() {
    let own = Pair::self_signed("own", &[LOCALHOST]);
    let entry = json!({ "type": "http", "url": own.serve(None)["url"] });
    let laptop = Laptop::of(SHOP, &json!({ "demo": entry }));
    laptop.protect("--yes").unwrap();
    let entry = laptop.json(SHOP)["mcpServers"]["demo"].to_string();
    for (client, file, part) in [
        ("codex", json!(own.cert), "serverInfo"),
        ("codex", json!("/dev/null"), "is not trusted"),
        ("goose", json!("/dev/null"), "no certificate is trusted"),
    ] {
        let mut entry: serde_json::Value =
            serde_json::from_str(&entry.replace("claude-code", client)).unwrap();
        entry["env"] =
            json!({ "SSL_CERT_FILE": file, "SSL_CERT_DIR": "", "NODE_EXTRA_CA_CERTS": "" });
        let reply = laptop
            .start_entry("home/shop", &entry)
            .request("initialize", &json!({}));
        assert!(reply.to_string().contains(part), "{entry}: {reply}");
    }
}

/// All that `tollgate` prints in the project, with these variables.
fn run_with(laptop: &Laptop, variables: &[(&str, &PathBuf)], line: &str) -> String {
    let mut command = laptop.program_in("home/shop", "tollgate");
    command.envs(variables.iter().copied());
    daemon_tests_support::told(&command.args(line.split(' ')).output().unwrap())
}

#[test]
fn a_server_gets_the_certificate_of_claude_code_or_its_entry_stays() {
    let own = Pair::self_signed("own", &[LOCALHOST]);
    let client = Pair::self_signed("client", &[NO_AUTHORITY]);
    let entry = json!({ "type": "http", "url": own.serve(Some(&client))["url"] });
    let variables = |key| {
        [
            ("SSL_CERT_FILE", &own.cert),
            ("CLAUDE_CODE_CLIENT_CERT", &client.cert),
            ("CLAUDE_CODE_CLIENT_KEY", key),
        ]
    };
    let rewritten_by = |line: &str| {
        let laptop = Laptop::of(SHOP, &json!({ "demo": entry }));
        let said = run_with(&laptop, &variables(&own.key), line);
        assert!(said.contains("cannot use the certificate"), "{said}");
        assert_eq!(laptop.json(SHOP)["mcpServers"]["demo"], entry);
        run_with(&laptop, &variables(&client.key), line);
        laptop
    };

    let laptop = rewritten_by("protect --yes");
    let mut protected = laptop.json(SHOP)["mcpServers"]["demo"].take();
    for (name, file) in variables(&client.key) {
        protected["env"][name] = json!(file);
    }
    laptop.start_entry("home/shop", &protected).initialized();

    let laptop = rewritten_by("import .mcp.json --write");
    let server = &laptop.json("home/.config/tollgate/tollgate.yaml")["servers"]["demo"];
    assert_eq!(server["cert_file"], json!(client.cert));
    assert_eq!(server["key_file"], json!(client.key));
}

#[test]
fn import_leaves_a_url_whose_client_trusts_an_authority_that_the_gateway_would_not() {
    let [own, other] = ["own", "other"].map(|name| Pair::self_signed(name, &[LOCALHOST]));
    let entry = json!({ "type": "http", "url": "https://localhost:1/mcp" });
    for (of_system, stays) in [(&own.cert, false), (&other.cert, true)] {
        let laptop = Laptop::of(SHOP, &json!({ "demo": entry }));
        let variables = [
            ("NODE_EXTRA_CA_CERTS", &own.cert),
            ("SSL_CERT_FILE", of_system),
        ];
        let said = run_with(&laptop, &variables, "import .mcp.json --write");
        assert_eq!(said.contains("`NODE_EXTRA_CA_CERTS`"), stays, "{said}");
        assert_eq!(laptop.json(SHOP)["mcpServers"]["demo"] == entry, stays);
    }
}
