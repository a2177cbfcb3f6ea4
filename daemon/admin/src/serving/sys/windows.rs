//! No gateway runs on Windows, so the admin API has no socket there.

use std::{io, path::Path};

pub enum AdminSocket {}

impl AdminSocket {
    pub fn open(_path: &Path) -> anyhow::Result<Self> {
        anyhow::bail!("a gateway needs Linux or WSL")
    }

    pub fn listen(self) -> io::Result<Self> {
        Ok(self)
    }

    pub async fn accept(&self) -> io::Result<(tokio::io::Empty, Option<u32>)> {
        match *self {}
    }
}
