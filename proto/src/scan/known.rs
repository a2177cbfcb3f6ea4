//! The lists of tools that the scanner has accepted, with what was derived from them.
//!
//! Servers send the same long list to every agent, and several stages read each reply. A JSON array
//! shows where it ends, so bytes that begin with a known list have exactly that list there. One
//! comparison then takes the place of a scan or of a skip. No result depends on what is known here.

use foldhash::fast::FixedState;
use std::{
    any::Any,
    collections::BTreeMap,
    hash::BuildHasher,
    sync::{
        Arc, Mutex, PoisonError, RwLock,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
};

/// A shorter list is read faster than it is found. Lists are found by this many first bytes.
pub(super) const LIST_BYTES_MIN: usize = 1 << 10;
const LIST_BYTES_MAX: usize = 4 << 20;
/// Most memory for all lists and what is derived from them. Beyond it, all are forgotten.
const BYTES_MAX: usize = 128 << 20;
/// How many times the size of its list a derived value counts.
const DERIVED_WEIGHT: usize = 2;
/// Most lists with the same beginning, and most derived values of one list.
const ALIKE_MAX: usize = 8;
const DERIVED_MAX: usize = 64;

static LISTS: RwLock<BTreeMap<u64, Vec<Arc<KnownList>>>> = RwLock::new(BTreeMap::new());
static BYTES: AtomicUsize = AtomicUsize::new(0);
static NEXT_ID: AtomicU64 = AtomicU64::new(0);

type Derived = (Box<dyn Any + Send + Sync>, Arc<dyn Any + Send + Sync>);

/// The bounds within which a list was accepted: the depth that was left, and the keys of an object.
pub(super) type Room = (usize, usize);

/// The JSON array of a result's `tools`.
#[derive(Debug)]
pub struct KnownList {
    /// No other list of this process has the same.
    pub id: u64,
    pub(super) bytes: Box<[u8]>,
    pub(super) room: Room,
    /// How many keys its objects have together.
    pub(super) keys: usize,
    is_used: AtomicBool,
    derived: Mutex<Vec<Derived>>,
}

impl KnownList {
    /// The known list that has exactly these bytes.
    pub fn of(array: &[u8]) -> Option<Arc<Self>> {
        Self::at_start_of(array).filter(|list| list.bytes.len() == array.len())
    }

    #[inline(never)]
    pub(super) fn at_start_of(bytes: &[u8]) -> Option<Arc<Self>> {
        let key = key_of(bytes)?;
        let lists = LISTS.read().unwrap_or_else(PoisonError::into_inner);
        let mut alike = lists.get(&key)?.iter();
        let list = alike.find(|list| bytes.starts_with(&list.bytes))?;
        list.is_used.store(true, Relaxed);
        Some(list.clone())
    }

    /// Keeps an array that the scanner has read, apart from its check of the encoding.
    pub(super) fn remember(array: &[u8], room: Room, keys: usize) {
        let Some(key) = key_of(array).filter(|_| array.len() <= LIST_BYTES_MAX) else {
            return;
        };
        if simdutf8::basic::from_utf8(array).is_err() {
            return;
        }
        count(array.len());
        let list = Self {
            id: NEXT_ID.fetch_add(1, Relaxed),
            bytes: array.into(),
            room,
            keys,
            is_used: true.into(),
            derived: Mutex::default(),
        };
        let mut lists = LISTS.write().unwrap_or_else(PoisonError::into_inner);
        let alike = lists.entry(key).or_default();
        alike.truncate(ALIKE_MAX - 1);
        alike.insert(0, list.into());
    }

    /// The value that `derive` makes of an array. It is made once if the array is a known list.
    /// `key` has everything that it depends on beside the array.
    pub fn derived<T: Any + Send + Sync>(
        array: &[u8],
        key: &str,
        derive: impl FnOnce() -> T,
    ) -> Arc<T> {
        Self::derived_by(array, Box::<str>::from(key), derive)
    }

    /// Like [`Self::derived`], with a key of any type.
    pub fn derived_by<K: Any + PartialEq + Send + Sync, T: Any + Send + Sync>(
        array: &[u8],
        key: K,
        derive: impl FnOnce() -> T,
    ) -> Arc<T> {
        let Some(list) = Self::of(array) else {
            return derive().into();
        };
        let all = || list.derived.lock().unwrap_or_else(PoisonError::into_inner);
        let known = (all()
            .iter()
            .filter(|(own, _)| own.downcast_ref() == Some(&key)))
        .find_map(|(_, value)| value.clone().downcast().ok());
        known.unwrap_or_else(|| {
            let value = Arc::new(derive());
            count(array.len() * DERIVED_WEIGHT);
            let mut all = all();
            all.truncate(DERIVED_MAX - 1);
            all.insert(0, (Box::new(key), value.clone()));
            value
        })
    }

    /// Forgets the lists that were not seen since this was last called.
    pub fn forget_unused() {
        let mut lists = LISTS.write().unwrap_or_else(PoisonError::into_inner);
        lists.retain(|_, alike| {
            alike.retain(|list| list.is_used.swap(false, Relaxed));
            !alike.is_empty()
        });
        let each = lists.values().flatten().map(|list| {
            let derived = list.derived.lock().map_or(0, |all| all.len());
            list.bytes.len() * (1 + derived * DERIVED_WEIGHT)
        });
        BYTES.store(each.sum(), Relaxed);
    }
}

fn key_of(bytes: &[u8]) -> Option<u64> {
    Some(FixedState::default().hash_one(bytes.get(..LIST_BYTES_MIN)?))
}

fn count(bytes: usize) {
    if BYTES.fetch_add(bytes, Relaxed) + bytes > BYTES_MAX {
        let mut lists = LISTS.write().unwrap_or_else(PoisonError::into_inner);
        lists.clear();
        BYTES.store(bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scan::{Body, Bounds, Sender, Value, jsonrpc::read_plain, read};

    /// A list that is long enough to be kept. Tests run side by side, so each has its own name.
    fn list(name: &str, last: &[u8]) -> Vec<u8> {
        let text = "é]}".repeat(LIST_BYTES_MIN / 4);
        let first = format!(r#"[{{"name":"{name}","description":"{text}"}},"#);
        [first.as_bytes(), last, b"]"].concat()
    }

    fn reply(list: &[u8], after: &[u8]) -> Vec<u8> {
        let head = br#"{"jsonrpc":"2.0","id":1,"result":{"tools": "#;
        [head, list, after, b"}}"].concat()
    }

    #[test]
    fn a_known_list_is_read_as_an_unknown_one_within_every_bound() {
        let lasts: [&[u8]; 6] = [
            br#"{"name":"b","x":{"y":[]}}"#,
            br#"{"name":"b","x":{"y":[]}},{}"#,
            br#"{"name":"b","name":"c"}"#,
            br#"{"a":1,"b":2,"c":3,"d":4,"e":5}"#,
            b"\"\xff\"",
            b"[",
        ];
        let afters: [&[u8]; 5] = [b"", b",\"n\":1", b",\"tools\":[]", b",\"n\":\"\xff\"", b"]"];
        let usual = Bounds::default();
        let mut all = vec![usual];
        all.extend((1..8).map(|depth_max| Bounds { depth_max, ..usual }));
        all.extend((1..7).map(|keys_object_max| Bounds {
            keys_object_max,
            ..usual
        }));
        all.extend((1..14).map(|keys_body_max| Bounds {
            keys_body_max,
            ..usual
        }));
        for (last, after) in lasts
            .iter()
            .flat_map(|last| afters.map(|after| (last, after)))
        {
            let reply = reply(&list("bounds", last), after);
            for bounds in all.iter().flat_map(|own| [&usual, own, own]) {
                let result = |body| match body {
                    Body::One(message) => message.result,
                    Body::Batch(_) => None,
                };
                assert_eq!(
                    read(&reply, bounds, Sender::Server).map(result),
                    read_plain(&reply, bounds, Sender::Server).map(result),
                    "{} within {bounds:?}",
                    last.escape_ascii()
                );
            }
        }
    }

    #[test]
    fn a_value_is_derived_once_for_each_list_and_key() {
        let [first, second] = [b"1", b"2"].map(|last| list("derived", last));
        assert_eq!(*KnownList::derived(&first, "a", || 0), 0);
        for own in [&first, &second] {
            let reply = reply(own, br#","nextCursor":"c""#);
            read(&reply, &Bounds::default(), Sender::Server).unwrap();
            let result = Value::new(&reply).get("result").unwrap();
            assert_eq!(result.get("tools").unwrap().raw(), own);
            assert_eq!(result.get("nextCursor").unwrap().raw(), br#""c""#);
        }
        let asked = [(&first, "a"), (&first, "a"), (&first, "b"), (&second, "a")];
        let values = (1..)
            .zip(asked)
            .map(|(n, (own, key))| *KnownList::derived(own, key, || n));
        assert_eq!(Vec::from_iter(values), [1, 1, 3, 4]);
    }
}
