//! Credentials for servers, before a server of the official SDK that demands OAuth.

mod renewals;
