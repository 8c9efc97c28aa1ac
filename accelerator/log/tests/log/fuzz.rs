//! Mutated requests and batches must cause no panic and no large allocation, and leave the log readable.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::task::{Poll, Waker};

use relay_accel_log::Compression;
use relay_accel_log::access::{User, Verifier};
use relay_accel_log::batch::{BatchBuilder, Producer, Record, encode_headers};
use relay_accel_log::kafka::{Broker, Reply, Session, Turn, served_versions};
use relay_accel_log::wire::{Reader, Writer};
use relay_accel_sim::{FaultyDisk, Random, for_each_seed};

use crate::{open, options};

thread_local!(static LARGEST_ALLOCATION: Cell<usize> = const { Cell::new(0) });

struct Watching;

// SAFETY: passes every call on to the system's allocator.
unsafe impl GlobalAlloc for Watching {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        LARGEST_ALLOCATION.set(LARGEST_ALLOCATION.get().max(layout.size()));
        // SAFETY: the caller's promise.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: the caller's promise.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Watching = Watching;

/// Encoded by Kafka's Java client, in `tests/integration/relay_accel/log/EveryVersion.java`.
fn requests() -> Vec<Vec<u8>> {
    let decode =
        |line: &str| (0..line.len()).step_by(2).map(|at| u8::from_str_radix(&line[at..at + 2], 16).unwrap()).collect();
    include_str!("../requests.hex").lines().map(decode).collect()
}

fn mutated(bytes: &[u8], intact: usize, random: &mut Random) -> Vec<u8> {
    let (head, tail) = bytes.split_at(intact + random.below((bytes.len() - intact) as u64) as usize);
    let mut tail = tail.to_vec();
    for _ in 0..=random.below(2) {
        random.damage(&mut tail);
    }
    if random.chance(0.2) {
        let extreme = random.pick(&[i64::MAX, i64::MIN, -1, -256, 0]).to_be_bytes();
        tail.iter_mut().zip(extreme).take(random.pick(&[2, 4, 8])).for_each(|(byte, new)| *byte = new);
    }
    [head, &tail].concat()
}

fn session() -> Session {
    Session::new(([127, 0, 0, 1], 1).into(), ([127, 0, 0, 1], 2).into())
}

#[test]
fn every_version_of_every_request() {
    let requests = requests();
    let covered: BTreeSet<_> = requests.iter().filter_map(|request| Reader::new(request).i32()).collect();
    assert_eq!(
        covered,
        served_versions()
            .flat_map(|(key, versions)| versions.map(move |version| i32::from(key) << 16 | i32::from(version)))
            .collect()
    );
    for_each_seed(30, |seed| {
        let (disk, mut random, options) = (FaultyDisk::default(), Random(seed), options(&[("relay.sync", "none")]));
        let log = Arc::new(open(&disk, &options).unwrap().0);
        let broker = Arc::new(Broker::new(log.clone(), String::new(), vec![1, 2], true).unwrap());
        for (now_ms, request) in (0..).zip(requests.iter().cycle().take(10 * requests.len())) {
            let mut turn =
                Turn { waker: Waker::noop(), pool: log.pool(), now_ms, is_hurried: random.chance(0.5), deadline_ms: 0 };
            let response = match broker.handle(&mut session(), &mutated(request, 8, &mut random), now_ms) {
                Some(Reply::Pending(mut poll)) => poll(&mut turn),
                Some(Reply::Ready(response)) => Poll::Ready(Some(response)),
                None => continue,
            };
            if let Poll::Ready(Some(parts)) = response
                && let Some(first) = parts.first()
            {
                assert_eq!(first[4..8], request[4..8]);
            }
        }
        assert!(LARGEST_ALLOCATION.get() < 2 << 20);
        assert_eq!(relay_accel_log::verify(&disk).unwrap().damage, []);
    });
}

#[test]
fn batches_with_a_valid_checksum() {
    for_each_seed(10, |seed| {
        let (mut random, mut builder) = (Random(seed), BatchBuilder::default());
        let (_, partition) = open(&FaultyDisk::default(), &options(&[("relay.sync", "none")])).unwrap();
        for _ in 0..3 {
            builder.push(&Record {
                key: Some(b"k"),
                value: Some(&[7; 20]),
                headers: &encode_headers([("h", None)].into_iter()),
                ..Record::default()
            });
        }
        let codec = Compression::named(["none", "gzip", "snappy", "lz4", "zstd"][seed as usize % 5]).unwrap();
        let (valid, mut count) = (builder.build(codec, Producer::NONE).unwrap(), 0);
        for _ in 0..500 {
            let mut bytes = mutated(&valid, 21, &mut random);
            let (length, checksum) = (bytes.len() as u32 - 12, crc32c::crc32c(&bytes[21..]));
            bytes[8..12].copy_from_slice(&length.to_be_bytes());
            bytes[17..21].copy_from_slice(&checksum.to_be_bytes());
            _ = partition.append(&bytes, 0);
        }
        partition.scan(0, |_| count += 1).unwrap();
        assert!(count > 0 && count == partition.bounds().unwrap().end);
        assert!(LARGEST_ALLOCATION.get() < 16 << 20);
    });
}

#[test]
fn no_request_is_served_without_the_secret() {
    let log = Arc::new(open(&FaultyDisk::default(), &options(&[])).unwrap().0);
    let broker = Arc::new(Broker::new(log, String::new(), vec![1], true).unwrap());
    let verifier = Some(Verifier { salt: vec![1], iterations: 4096, stored_key: [0; 64], server_key: [0; 64] });
    let tokens = [(hmac_sha256::Hash::hash(b"expired"), 1)].into();
    broker.set_users([("user".into(), User { verifier, tokens, ..User::default() })].into());
    let (mut random, requests) = (Random(0), requests());
    for request in requests.iter().filter(|request| ![17, 18, 36].contains(&request[1])).cycle().take(5000) {
        let (mechanism, first) = random.pick(&[("PLAIN", "\0user\0expired"), ("SCRAM-SHA-512", "n,,n=user,r=abc")]);
        let (mut session, mut token) = (session(), first.to_owned());
        broker
            .handle(&mut session, &Writer::encode(|w| w.i16(17).i16(1).i32(0).string("").string(mechanism)), 0)
            .unwrap();
        for _ in 0..random.below(3) {
            let sent = if random.chance(0.5) { mutated(token.as_bytes(), 0, &mut random) } else { token.into() };
            let Some(Reply::Ready(answer)) =
                broker.handle(&mut session, &Writer::encode(|w| w.i16(36).i16(0).i32(0).string("").bytes(&sent)), 0)
            else {
                panic!("no answer")
            };
            token = format!(
                "c=biws,{},p={}==",
                String::from_utf8_lossy(&answer[0][16..]).split(',').next().unwrap(),
                "A".repeat(86)
            );
        }
        assert!(broker.handle(&mut session, request, 0).is_none());
    }
}
