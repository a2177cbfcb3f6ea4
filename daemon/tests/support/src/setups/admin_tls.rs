//! An admin listener with client certificates.

use crate::{Gate, Token, eventually, free_port, operator::reload, tollgate};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use serde_json::{Value, json};
use std::{net::TcpStream, path::PathBuf};
use tempfile::TempDir;

/// An authority, whose files are in a directory of their own.
pub struct Authority {
    pub issuer: CertifiedIssuer<'static, KeyPair>,
    pub dir: TempDir,
}

/// A certificate with its key, and the hash by which a person's entry names it.
pub struct Issued {
    pub file: PathBuf,
    pub sha256: String,
}

impl Authority {
    pub fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let dir = TempDir::new().unwrap();
        std::fs::write(dir.path().join("ca.pem"), issuer.pem()).unwrap();
        Self { issuer, dir }
    }

    pub fn file(&self) -> PathBuf {
        self.dir.path().join("ca.pem")
    }

    pub fn issue(&self, name: &str) -> Issued {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec!["127.0.0.1".into()]).unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        let file = self.dir.path().join(name);
        std::fs::write(&file, certificate.pem() + &key.serialize_pem()).unwrap();
        let sha256 = daemon_base::hash::hash_token(certificate.der()).to_string();
        Issued { file, sha256 }
    }
}

/// A gateway whose `admin.tcp` has a certificate of `authority`.
pub struct Secured {
    pub gate: Gate,
    pub authority: Authority,
    pub address: String,
    pub own: Issued,
}

impl Secured {
    /// `admin` has the keys beside the socket, the address and the listener's own certificate.
    pub fn start(authority: Authority, admin: &Value, more: &str) -> Self {
        let (dir, own) = (TempDir::new().unwrap(), authority.issue("own"));
        let address = format!("127.0.0.1:{}", free_port());
        let config = Self::config(dir.path(), &address, &own, admin) + more;
        let gate = Gate::start_in(dir, &config);
        eventually("it listens", || TcpStream::connect(&address).is_ok());
        Self {
            gate,
            authority,
            address,
            own,
        }
    }

    fn config(dir: &std::path::Path, address: &str, own: &Issued, admin: &Value) -> String {
        let mut admin = admin.clone();
        admin["socket"] = json!(dir.join("admin/admin.sock"));
        admin["tcp"]["address"] = json!(address);
        admin["tcp"]["tls"]["cert"] = json!(own.file);
        admin["tcp"]["tls"]["key"] = json!(own.file);
        format!("admin: {admin}\nreload_interval: 0s\n")
    }

    /// Returns the reply to the reload.
    #[track_caller]
    pub fn reload(&self, admin: &Value, more: &str) -> Value {
        let config = Self::config(self.gate.dir.path(), &self.address, &self.own, admin);
        self.gate.rewrite(&(config + more));
        reload(&self.gate)
    }

    /// The role that these proofs have.
    pub fn role(&self, token: Option<&Token>, certificate: Option<&Issued>) -> Option<String> {
        let me: Value =
            serde_json::from_slice(&self.run("whoami --json", token, certificate).stdout).ok()?;
        Some(me["role"].as_str()?.to_owned())
    }

    /// Runs a command at `admin.tcp`.
    pub fn run(
        &self,
        line: &str,
        token: Option<&Token>,
        certificate: Option<&Issued>,
    ) -> std::process::Output {
        let (url, authority) = (format!("https://{}", self.address), self.authority.file());
        let mut arguments = Vec::from_iter(line.split(' '));
        arguments.extend([
            "--admin-url",
            &url,
            "--admin-ca-file",
            authority.to_str().unwrap(),
        ]);
        let file = tempfile::NamedTempFile::new().unwrap();
        if let Some(token) = token {
            std::fs::write(&file, &token.text).unwrap();
            arguments.extend(["--admin-token-file", file.path().to_str().unwrap()]);
        }
        if let Some(certificate) = certificate {
            arguments.extend(["--admin-cert-file", certificate.file.to_str().unwrap()]);
        }
        tollgate(&arguments)
    }
}
