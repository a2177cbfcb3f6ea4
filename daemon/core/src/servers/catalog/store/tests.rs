use super::{eviction::BYTES_MAX, *};
use crate::servers::catalog::{ListConnection, ListForm, ListKey, ListReader, ListVersion};
use std::time::Duration;
use tokio::task::LocalSet;

/// A list with this number that takes a tenth of the memory.
#[derive(Debug, Hash, PartialEq)]
struct Large(usize);

impl List for Large {
    fn bytes(&self) -> usize {
        BYTES_MAX / 10
    }
}

/// A reader's own list, which consists of a shared one.
#[derive(Clone, Debug, Default)]
struct Own(Option<Arc<dyn List>>);

impl List for Own {
    fn bytes(&self) -> usize {
        0
    }

    fn parts(&self) -> Vec<Arc<dyn List>> {
        Vec::from_iter(self.0.clone())
    }
}

fn reader_key(reader: usize) -> ReaderKey {
    let kind = proto::mcp::DefinitionKind::Tool;
    ReaderKey::new(
        kind,
        ListReader::default(),
        reader as u64,
        ListConnection::OfGrant,
    )
}

fn declare(catalog: &Catalog, server: &str, reader: usize, list: Large) {
    let server = ServerName::new(server);
    let (list, _) = catalog.share(&server, Arc::new(list));
    catalog.declare(&server, reader_key(reader), |own: &mut Own| {
        own.0 = Some(list)
    });
}

fn has(catalog: &Catalog, server: &str, reader: usize) -> bool {
    let list = catalog.declared::<Own>(&ServerName::new(server), &reader_key(reader));
    list.is_some()
}

fn count(catalog: &Catalog) -> usize {
    let live = |lists: &ServerLists| lists.different.values().filter_map(Weak::upgrade).count();
    catalog.servers.iter().map(|lists| live(&lists)).sum()
}

fn key(reader: usize) -> ListId {
    ListId::new(&ServerName::new("s"), &reader.to_string(), ListForm::Other)
}

#[test]
fn a_list_is_reused_under_its_own_key_and_version_until_another_takes_its_slot() {
    let catalog = Catalog::default();
    let version = |changes| ListVersion {
        view: 1,
        pins: 1,
        changes,
    };
    let terms = ReuseTerms {
        version: version(0),
        requested: clock::instant(),
        life: Duration::MAX,
    };
    let reused = |reader, changes| catalog.reusable::<Large>(&key(reader), version(changes));
    catalog.keep_for_reuse(&key(0), Arc::new(Large(0)), terms);
    assert!(reused(0, 0).is_some() && reused(0, 1).is_none() && reused(1, 0).is_none());
    let by_text = ListKey {
        server: ServerName::new("s"),
        reader: "0".into(),
        is_of_session: false,
    };
    assert!(catalog.has_reusable(&by_text.server));
    catalog.adopt(&by_text, Arc::new(Large(1)));
    assert!(reused(0, 0).is_none() && !catalog.has_reusable(&by_text.server));
}

#[test]
fn a_list_that_shows_a_change_is_current_unless_another_change_has_overtaken_it() {
    let catalog = Catalog::default();
    let server = ServerName::new("s");
    declare(&catalog, "s", 0, Large(0));
    let requested = catalog.next_stamp();
    let compare = |differs| catalog.outdate_if(&server, requested, |_, _: &Own, _| differs);
    assert!(compare(false) >= requested && catalog.changed(&server) < requested);
    assert!(compare(true) >= catalog.changed(&server) && catalog.changed(&server) > requested);
    assert!(compare(true) < catalog.changed(&server));
}

#[test]
fn equal_lists_take_their_memory_once() {
    let catalog = Catalog::default();
    (0..1_000).for_each(|reader| declare(&catalog, "s", reader, Large(0)));
    assert_eq!(count(&catalog), 1);
    assert!((0..1_000).all(|reader| has(&catalog, "s", reader)));
}

#[test]
fn a_server_with_many_lists_loses_its_own_oldest() {
    let catalog = Catalog::default();
    declare(&catalog, "modest", 0, Large(0));
    for reader in 0..100 {
        declare(&catalog, "greedy", reader, Large(reader));
        assert!(count(&catalog) <= 10);
    }
    assert!(has(&catalog, "modest", 0) && has(&catalog, "greedy", 99));
    assert!(!has(&catalog, "greedy", 0));
}

#[tokio::test]
async fn requested_lists_do_not_push_out_declarations() {
    let catalog = Arc::new(Catalog::default());
    (0..5).for_each(|reader| declare(&catalog, "s", reader, Large(reader)));
    let requests = async {
        for reader in 5..100 {
            let mut pending = catalog.request(&key(reader), async move { Ok(Large(reader)) });
            assert_eq!(pending.reply().await, Ok(Arc::new(Large(reader))));
        }
    };
    LocalSet::new().run_until(requests).await;
    assert!((0..5).all(|reader| has(&catalog, "s", reader)));
    assert!(catalog.last::<Large>(&key(5)).is_none() && count(&catalog) <= 11);
}

#[tokio::test]
async fn requests_at_the_same_time_are_one_and_a_failure_leaves_the_last_list() {
    let catalog = Arc::new(Catalog::default());
    let failure = ListFailure {
        why: "down".into(),
        awaits_operator: false,
    };
    let requests = async {
        catalog.request(&key(0), async { Ok(Large(1)) });
        let mut second = catalog.request(&key(0), async { Ok(Large(2)) });
        assert_eq!(second.reply().await, Ok(Arc::new(Large(1))));
        let mut third = catalog.request::<Large>(&key(0), async { Err(failure) });
        assert_eq!(third.reply::<Large>().await, Err("down".into()));
    };
    LocalSet::new().run_until(requests).await;
    assert_eq!(catalog.last(&key(0)), Some(Arc::new(Large(1))));
}

#[test]
fn only_the_lists_of_ended_connections_are_forgotten() {
    let catalog = Catalog::default();
    let server = ServerName::new("s");
    let of_session = |key| ListConnection::OfSession {
        key,
        generation: None,
    };
    let connections = [
        of_session(1),
        of_session(2),
        ListConnection::Bridge(1),
        ListConnection::Bridge(2),
    ];
    let kind = proto::mcp::DefinitionKind::Tool;
    let readers = connections.map(|own| ReaderKey::new(kind, ListReader::default(), 0, own));
    let ids = [Some(1), Some(2), None].map(|session| ListId { session, ..key(0) });
    for reader in &readers {
        catalog.declare(&server, reader.clone(), |_: &mut Own| ());
    }
    for id in &ids {
        catalog.adopt(id, Arc::new(Large(0)));
    }
    catalog.forget_soon(EndedConnection::Session(1));
    catalog.forget_soon(EndedConnection::Bridge(2));
    catalog.forget_ended();
    let declared = readers.map(|reader| catalog.declared::<Own>(&server, &reader).is_some());
    assert_eq!(declared, [false, true, true, false]);
    assert_eq!(
        ids.map(|id| catalog.last::<Large>(&id).is_some()),
        [false, true, true]
    );
}
