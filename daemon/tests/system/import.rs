//! `tollgate import` with the files of each client (docs/src/import.md).

mod backups;
mod files;
