//! Finds the restored servers whose sealed secrets no key of this node opens.

use daemon_base::seal::secret::{SecretKeys, sealed_values};
use daemon_config::documents::respelled;
use proto_ledger::control::{Control, Kind, Resource};
use std::path::Path;

/// Names those servers, and says what brings them back. `config` has the node's vault keys.
pub(super) fn warning(control: &Control, config: &Path, data_dir: &Path) -> Option<String> {
    // A restore must also work while the configuration's secrets are still missing.
    let vault_keys =
        daemon_config::load(config, 1).map(|loaded| loaded.view.auth.vault_keys.clone());
    let doubt = match vault_keys {
        Ok(_) => "",
        Err(_) => {
            " `auth.vault_key` was not tried, because the configuration does not load: run `tollgate check`."
        }
    };
    let keys = SecretKeys::new(&vault_keys.unwrap_or_default(), data_dir);
    let lacks_key = |server: &&Resource| {
        let body = server.body.as_deref().unwrap_or_default();
        let document = respelled(Kind::Server, body).unwrap_or_default();
        let mut sealed = sealed_values(&document).into_iter();
        sealed.any(|sealed| keys.open(sealed).is_none())
    };
    let servers = control.iter(Kind::Server).filter(lacks_key);
    let names: Vec<&str> = servers.map(|server| &*server.name).collect();
    (!names.is_empty()).then(|| {
        format!(
            "these servers need their keys again, because the backup lacks the key that sealed them: {}\n\
             Enter each server's secrets again in the dashboard. Or, before the gateway starts, copy the old \
             `secrets.key` into {}, or add the old vault key to `auth.vault_key`.{doubt}",
            names.join(", "),
            data_dir.display()
        )
    })
}
