//! Two nodes that serve the same session.

use crate::{Client, free_port, nodes::Node};
use serde_json::{Value, json};

/// A voter and a lease client with this configuration.
pub fn two_nodes(files: &str) -> [Node; 2] {
    let listen = free_port();
    let mut voter = Node::new("voter", "voter", Some(listen), &[], files);
    voter.init();
    voter.start();
    let mut client = Node::new("client", "client", None, &[listen], files);
    client.join(&voter, "client");
    [voter, client]
}

pub fn at(node: &Node, client: &Client) -> Client {
    Client {
        address: node.gate().address,
        ..client.clone()
    }
}

pub fn request(id: &Value, method: &str, params: Value) -> String {
    json!({ "jsonrpc": "2.0", "id": id, "method": method, "params": params }).to_string()
}
