//! The end of a session at an endpoint for several servers.

use super::*;
use crate::servers::{
    catalog::{ListForm, ListId, Listing},
    sessions::{Access, ConnectionOwner, Holder, LastKey, Session, Whereabouts},
};
use daemon_base::{clock, view::Endpoint};
use proto::mcp::{LEGACY, bridge::LogLevel};
use proto_ledger::id::{GrantId, ServerName};
use serde_json::{Value, json};
use std::cell::Cell;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpListener,
};

/// Accepts every request, and counts those that end a session.
async fn serve(listener: TcpListener, deletes: Rc<Cell<usize>>) {
    loop {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        let mut head = String::new();
        while stream.read_line(&mut head).await.unwrap() > 2 {}
        let length = (head.lines()).find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        stream.read_exact(&mut body).await.unwrap();
        deletes.set(deletes.get() + usize::from(head.starts_with("DELETE")));
        let request: Value = serde_json::from_slice(&body).unwrap_or_default();
        let result = json!({ "protocolVersion": LEGACY[0], "capabilities": {} });
        let body = json!({ "jsonrpc": "2.0", "id": request["id"], "result": result }).to_string();
        let reply = format!(
            "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\nmcp-session-id: 1\r\n\
             connection: close\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(reply.as_bytes()).await.unwrap();
    }
}

fn endpoint() -> ServerName {
    ServerName::new("all")
}

/// Lets a test end a session that has its own connection, and returns how often the server is told.
fn deletes_after(test: impl AsyncFnOnce(&Rc<Worker>, &Session, &Access<'_>)) -> usize {
    run(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/mcp", listener.local_addr().unwrap());
        let deletes = Rc::new(Cell::new(0));
        tokio::task::spawn_local(serve(listener, deletes.clone()));
        let mut view = view_of(&url, None, Bounds::default());
        let all = Endpoint {
            servers: None,
            search: false,
        };
        view.endpoints = Arc::new([(endpoint(), all)].into());
        let view = Arc::new(view);
        let worker = worker(Bounds::default());
        let shared = &worker.shared;
        shared.views.activate(view.clone());
        let grant = &view.grants.values().next().unwrap().id;
        let server = &view.servers["s"];
        let access = Access {
            grant,
            session_owner: grant,
            server,
            profile: &shared.sessions.profile(server),
            share: &shared.bytes.share(grant),
            upstreams: &worker.upstreams,
            bounds: &view.bounds,
            is_listing: false,
            is_listening: false,
            calls_tool: true,
            is_for_modern_client: false,
            began_ns: None,
            last_key: &LastKey::default(),
        };
        let session = Session::new(LEGACY[0], Default::default());
        let owner = ConnectionOwner::Member(&session, &[]);
        shared.sessions.renew(owner, &access).await.unwrap();
        test(&worker, &session, &access).await;
        deletes.get()
    })
}

async fn delete(worker: &Rc<Worker>, session: &Session, grant: &GrantId) {
    let id = session.seal(Holder {
        sealer: &worker.shared.sealer,
        grant,
        endpoint: &endpoint(),
        unix_ms: clock::now().unix_ms,
    });
    let (mut head, body) = request(TOKEN, Full::new(Bytes::new()));
    head.method = Method::DELETE;
    head.uri = "/mcp/all".parse().unwrap();
    head.headers.insert(FieldName::McpSessionId, &id);
    let status = send(worker, (head, body)).await.status;
    assert!(status.is_success(), "{status}");
}

#[test]
fn the_server_hears_of_an_end_for_which_the_table_of_slots_makes_room() {
    let deletes = deletes_after(async |worker, session, access| {
        let sessions = &worker.shared.sessions;
        while sessions.free_slots() > 0 {
            let other = Session::new(LEGACY[0], Default::default());
            sessions.set_log_level(&other, access.grant, &endpoint(), LogLevel::INFO);
        }
        delete(worker, session, access.grant).await;
        assert!(sessions.free_slots() > 0);
    });
    assert_eq!(deletes, 1);
}

#[test]
fn the_server_hears_once_of_an_end_that_another_request_has_read_first() {
    let deletes = deletes_after(async |worker, session, access| {
        let sessions = &worker.shared.sessions;
        let life = Some(access.bounds.session_life);
        sessions
            .note_end(session, access.grant, &endpoint(), life)
            .await;
        let found = sessions.current(ConnectionOwner::Member(session, &[]), access);
        assert!(matches!(found.await, Some(Whereabouts::Ended)));
        for _ in 0..2 {
            sessions.end_own(session, access, true).await;
        }
    });
    assert_eq!(deletes, 1);
}

#[test]
fn only_its_end_is_remembered_of_a_session_and_a_late_call_opens_no_other() {
    deletes_after(async |worker, session, access| {
        let shared = &worker.shared;
        let list = ListId {
            session: Some(session.key),
            ..ListId::new(&access.server.name, "", ListForm::Other)
        };
        shared.catalog.adopt(&list, Arc::new(Listing::default()));
        shared.sweep(clock::now());
        let view = shared.views.load().unwrap();
        // A remembered caller holds its grant.
        let holders = || Arc::strong_count(view.grants.values().next().unwrap());
        let before = holders();
        delete(worker, session, access.grant).await;
        worker.sweep();
        shared.sweep(clock::now());
        let owner = ConnectionOwner::Member(session, &[]);
        assert_eq!(holders(), before);
        assert!(shared.catalog.last::<Listing>(&list).is_none());
        assert!(!shared.sessions.remembers(owner, access));
        let late = shared.sessions.renew(owner, access).await;
        assert!(matches!(late, Ok(Whereabouts::Ended)));
    });
}
