//! People and their roles in the admin API (docs/src/roles.md).

use daemon_tests_support::*;
use proto::admin::{Form, METRICS, OPENAPI, ROUTES, people::AdminRole};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use serde_json::{Value, json};
use std::{
    net::{SocketAddr, TcpStream},
    process::Output,
};
use tempfile::TempDir;

const ROLES: [AdminRole; 4] = [
    AdminRole::Viewer,
    AdminRole::Approver,
    AdminRole::Operator,
    AdminRole::Admin,
];

/// A gateway whose `admin.tcp` has a person for each role, named like it.
pub struct Office {
    pub gate: Gate,
    address: SocketAddr,
    tokens: [Token; 4],
    /// The configuration without `admin`.
    rest: String,
}

impl Office {
    pub fn start(rest: &str) -> Self {
        let (dir, tokens) = (TempDir::new().unwrap(), ROLES.map(|_| new_token()));
        let address: SocketAddr = ([127, 0, 0, 1], free_port()).into();
        let person = |(role, token): (&AdminRole, &Token)| json!({ "name": role, "role": role, "token_sha256": token.sha256 });
        let people = ROLES.iter().zip(&tokens).map(person).collect();
        let admin = section(&dir, &json!({ "address": address }), &people);
        let gate = Gate::start_in(dir, &format!("{rest}{admin}"));
        eventually("it listens", || TcpStream::connect(address).is_ok());
        let rest = rest.to_owned();
        Self {
            gate,
            address,
            tokens,
            rest,
        }
    }

    pub fn send(&self, role: AdminRole, method: &str, target: &str, body: &str) -> Reply {
        let (token, length) = (&self.tokens[role as usize].text, body.len());
        let head = format!("{method} {target} HTTP/1.1\r\nHost: x\r\nContent-Length: {length}");
        send(
            self.address,
            format!("{head}\r\nAuthorization: Bearer {token}\r\n\r\n{body}"),
        )
    }

    #[track_caller]
    pub fn get(&self, role: AdminRole, target: &str) -> Value {
        let reply = self.send(role, "GET", target, "");
        assert_eq!(reply.status, 200, "{target}: {}", reply.text());
        reply.message()
    }

    /// Runs a command as the person with this role.
    fn run(&self, role: AdminRole, arguments: &[&str]) -> Output {
        let (file, url) = (self.gate.path("token"), format!("http://{}", self.address));
        std::fs::write(&file, format!("{}\r\n", self.tokens[role as usize].text)).unwrap();
        let file = file.to_str().unwrap();
        tollgate(
            &[
                arguments,
                &["--admin-url", &url, "--admin-token-file", file],
            ]
            .concat(),
        )
    }
}

fn section(dir: &TempDir, tcp: &Value, people: &Value) -> String {
    let socket = dir.path().join("admin/admin.sock");
    let admin = json!({ "socket": socket, "tcp": tcp, "people": people });
    format!("admin: {admin}\n")
}

#[test]
fn every_route_is_open_from_its_role_on_and_tells_lower_ones_which_they_need() {
    let office = Office::start("");
    let others = [METRICS, OPENAPI].map(|path| (Form::Get, path, AdminRole::Viewer));
    let routes = ROUTES.iter().map(|to| (to.form, to.path, to.role));
    for (form, path, needed) in routes.chain(others) {
        // No request can be read with these, so an allowed one changes nothing.
        let (target, body) = match form {
            Form::Get => (path.to_owned(), ""),
            Form::Post => (path.to_owned(), "?"),
            Form::Document => (format!("{path}?no_such_field=1"), ""),
        };
        let method = form.method();
        for role in ROLES {
            let reply = office.send(role, method.as_str(), &target, body);
            let said = format!("{role:?} at {path}: {} {}", reply.status, reply.text());
            if role < needed {
                let needs = format!("needs the role {}", needed.as_str());
                assert!(reply.status == 403 && said.contains(&needs), "{said}");
            } else {
                assert!(![401, 403, 405].contains(&reply.status), "{said}");
                assert!(!said.contains("there is no /"), "{said}");
            }
        }
        let nobody = format!("{method} {target} HTTP/1.1\r\nHost: x\r\n\r\n");
        assert_eq!(send(office.address, nobody).status, 401, "{path}");
    }
}

#[test]
fn commands_reach_a_remote_gateway_as_a_person_whom_the_audit_trail_names() {
    let office = Office::start("");
    let (viewer, operator) = (AdminRole::Viewer, AdminRole::Operator);
    let me = told(&office.run(viewer, &["whoami"]));
    assert_eq!(me, "viewer, role viewer\n");
    assert!(told(&ask(&office.gate, &["whoami"])).ends_with(", role admin\n"));
    let stop = ["stop", "all", "--reason", "Drill"];
    let refused = office.run(viewer, &stop);
    assert!(!refused.status.success() && told(&refused).contains("needs the role operator"));
    let stopped = office.run(operator, &stop);
    assert!(stopped.status.success(), "{}", told(&stopped));
    assert_eq!(office.send(operator, "POST", "/v1/reload", "").status, 200);
    for action in ["stop", "reload"] {
        let lines = office.gate.audit(1, |line| line["action"] == action);
        assert_eq!(lines[0]["by"], "operator", "{lines:?}");
    }
    let file = office.gate.path("token");
    // The same gateway, under a name that the command does not know to be loopback.
    let url: &str = &format!("http://127.1:{}", office.address.port());
    let file = file.to_str().unwrap();
    let in_clear = tollgate(&["whoami", "--admin-url", url, "--admin-token-file", file]);
    assert!(told(&in_clear).contains("use https"));
}

#[test]
fn a_reload_adds_changes_and_removes_people() {
    let mut office = Office::start("");
    let made = tollgate(&["person", "new", "ana", "--role", "approver"]);
    let entry = proto::doc::parse(&String::from_utf8_lossy(&made.stderr)).unwrap();
    let mut people: Value = proto::doc::from_node(&entry).unwrap();
    let admin =
        json!({ "name": "admin", "role": "viewer", "token_sha256": office.tokens[3].sha256 });
    people.as_array_mut().unwrap().push(admin);
    let tcp = json!({ "address": office.address });
    let admin = section(&office.gate.dir, &tcp, &people);
    office.gate.rewrite(&format!("{}{admin}", office.rest));
    let reloaded = office.send(AdminRole::Admin, "POST", "/v1/reload", "");
    // The file may have been noticed first.
    assert!([200, 403].contains(&reloaded.status), "{}", reloaded.text());
    assert_eq!(office.get(AdminRole::Admin, "/v1/me")["role"], "viewer");
    let removed = office.send(AdminRole::Operator, "GET", "/v1/me", "");
    assert_eq!(removed.status, 401);
    office.tokens[1].text = String::from_utf8_lossy(&made.stdout).trim().to_owned();
    let me = office.get(AdminRole::Approver, "/v1/me");
    assert_eq!(me, json!({ "name": "ana", "role": "approver" }));
    assert!(!office.gate.log().contains("takes effect with a restart"));
}

#[test]
fn mistakes_in_the_list_of_people_are_named() {
    let (dir, token) = (TempDir::new().unwrap(), new_token());
    let (hash, other) = (&token.sha256, new_token().sha256);
    let ana = json!({ "name": "ana", "role": "viewer", "token_sha256": hash });
    let with = |key: &str, value: Value| {
        let mut changed = ana.clone();
        changed[key] = value;
        changed
    };
    for (people, problem) in [
        (json!([with("role", json!("operater"))]), "operator"),
        (json!([with("name", json!("token"))]), "is taken"),
        (json!([with("token_sha256", Value::Null)]), "a person needs"),
        (
            json!([with("token_sha256", json!(token.text))]),
            "64 hexadecimal",
        ),
        (
            json!([with("token_sha256", json!(other))]),
            "a grant has this token",
        ),
        (
            json!([ana, with("name", json!("ben"))]),
            "`ana` has this hash too",
        ),
    ] {
        let admin = section(&dir, &json!({ "address": "127.0.0.1:1" }), &people);
        let config = format!("{admin}grants: [{{ id: g, token_sha256: '{other}' }}]\n");
        let file = dir.path().join("tollgate.yaml");
        std::fs::write(&file, config).unwrap();
        let checked = tollgate(&["check", file.to_str().unwrap()]);
        let said = told(&checked);
        assert!(
            !checked.status.success() && said.contains(problem),
            "{said}"
        );
        assert!(!said.contains(&token.text), "{said}");
    }
}

#[test]
fn a_viewer_sees_neither_the_values_of_arguments_nor_keys_in_a_servers_settings() {
    let (upstream, token) = (upstream(), new_token());
    let limit = json!({ "counter": "c", "window": "day", "max": 5, "key": "args.message" });
    let policy =
        json!({ "version": "1", "default": "allow", "tools": { "echo": { "limits": [limit] } } });
    let grants = sections(&inline("p", &policy), &[("g", &token, "p")]);
    let url = upstream.url();
    let office = Office::start(&format!("servers: {{ s: {{ url: '{url}' }} }}\n{grants}"));
    let client = office.gate.client("s", &token);
    let reply = client.call("echo", json!({ "message": "Zebra42" }));
    assert_eq!(reply.denial(), None);
    let server = json!({ "url": format!("{url}/Zebra42"), "headers": { "x-team": "Zebra42" } });
    let target = "/v1/control/put?kind=server&name=t";
    let put = office.send(AdminRole::Admin, "POST", target, &server.to_string());
    assert_eq!(put.status, 200, "{}", put.text());
    for target in [
        "/v1/limits",
        "/v1/view",
        "/v1/control?kind=server",
        "/v1/control/search?kind=server&limit=9",
        "/v1/control/resource?kind=server&name=t",
    ] {
        let shows = |role| office.get(role, target).to_string().contains("Zebra42");
        assert!(shows(AdminRole::Admin), "{target}");
        assert!(!shows(AdminRole::Viewer), "{target}");
    }
    let found = |role| office.get(role, "/v1/limits?filter=Zebra")["total"].clone();
    assert_eq!([AdminRole::Viewer, AdminRole::Approver].map(found), [0, 1]);
}

#[test]
fn over_tls_a_person_needs_only_a_token_or_a_certificate_of_any_issuer() {
    let (dir, token) = (TempDir::new().unwrap(), new_token());
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let file = |name: &str, text: &str| {
        let path = dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let certificate = |name: &str, is_issued: bool| {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec!["127.0.0.1".into()]).unwrap();
        let certificate = match is_issued {
            true => params.signed_by(&key, &authority),
            false => params.self_signed(&key),
        };
        file(name, &(certificate.unwrap().pem() + &key.serialize_pem()))
    };
    let (ca, token_file) = (file("ca", &authority.pem()), file("token", &token.text));
    let [own, issued] = ["own", "issued"].map(|name| certificate(name, true));
    let [bens, unknown] = ["ben", "unknown"].map(|name| certificate(name, false));
    let made = tollgate(&[
        "person",
        "new",
        "ben",
        "--role",
        "viewer",
        "--certificate",
        &bens,
    ]);
    let mut people: Value =
        proto::doc::from_node(&proto::doc::parse(&told(&made)).unwrap()).unwrap();
    let ana = json!({ "name": "ana", "role": "operator", "token_sha256": token.sha256 });
    people.as_array_mut().unwrap().push(ana);
    let address = format!("127.0.0.1:{}", free_port());
    let tcp = json!({ "address": address, "tls": { "cert": own, "key": own, "client_ca": ca } });
    let (config, wrong) = (section(&dir, &tcp, &people), file("wrong", "tg_wrong"));
    let _gate = Gate::start_in(dir, &config);
    eventually("it listens", || TcpStream::connect(&address).is_ok());
    let url = format!("https://{address}");
    for (flag, file, expected) in [
        (
            "--admin-token-file",
            &token_file,
            Some("ana, role operator"),
        ),
        ("--admin-token-file", &wrong, None),
        ("--admin-cert-file", &bens, Some("ben, role viewer")),
        ("--admin-cert-file", &issued, None),
        ("--admin-cert-file", &unknown, None),
    ] {
        let me = tollgate(&[
            "whoami",
            "--admin-url",
            &url,
            "--admin-ca-file",
            &ca,
            flag,
            file,
        ]);
        let said = told(&me);
        assert_eq!(me.status.success(), expected.is_some(), "{file}: {said}");
        assert!(
            said.contains(expected.unwrap_or_default()),
            "{file}: {said}"
        );
    }
}
