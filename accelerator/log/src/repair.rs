//! Makes a damaged log usable: it keeps what can be read, and says what is lost.

use std::collections::BTreeMap;
use std::sync::Arc;

use relay_accel_disk::Disk;

use crate::error::ensure;
use crate::log::{CATALOG, FORMAT, OFFSETS, check_format, fresh_number, has_offsets, key, new_cluster_id};
use crate::storage::{Context, Journal, is_blank, mend};
use crate::topic::{Topics, check_name, partition_folder};
use crate::wire::Reader;
use crate::{Log, LogOptions, Result, Topic, Verification, random_id};

type Entries = BTreeMap<Vec<u8>, Vec<u8>>;

/// For each topic name, how many partitions its folders suggest.
fn partition_counts(disk: &dyn Disk, names: &[String]) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for name in names {
        let Some((topic, Ok(index))) = name.rsplit_once('-').map(|(topic, index)| (topic, index.parse::<u32>())) else {
            continue;
        };
        let has_content = || disk.folder(name).is_ok_and(|folder| is_blank(&*folder) == Ok(false));
        if check_name(topic).is_ok() && partition_folder(topic, index as usize) == *name && has_content() {
            let count: &mut usize = counts.entry(topic.to_owned()).or_default();
            *count = (*count).max(index as usize + 1);
        }
    }
    counts
}

fn topics_in(entries: &Entries, prefix: &[u8]) -> BTreeMap<String, (Topic, usize)> {
    let found = entries.iter().filter(|(key, _)| key.starts_with(prefix)).filter_map(|(_, value)| Topic::decode(value));
    found.map(|(topic, count)| (topic.name.clone(), (topic, count))).collect()
}

/// The catalog as it should be. Any of its records may be the lost one, so the folders overrule the readable ones.
fn rebuild(disk: &dyn Disk, readable: &Entries, now_ms: i64, notes: &mut Vec<String>) -> Result<Entries> {
    let (names, mut entries) = (disk.list()?, Entries::new());
    let (mut listed, deleted) = (topics_in(readable, b"topic/"), topics_in(readable, b"deleted/"));
    let (mut cluster, mut topics) = (readable.get(&key("log", "cluster")).cloned(), Topics::default());
    let mut unknown = Vec::new();
    for (name, folders) in partition_counts(disk, &names) {
        let first = partition_folder(&name, 0);
        let copy = if names.contains(&first) { Topic::read_copy(&*disk.folder(&first)?) } else { None };
        let (topic, count) = match (copy, listed.remove(&name)) {
            (Some((cluster_id, topic, count)), known) => {
                cluster.get_or_insert(cluster_id.into());
                if deleted.get(&name).is_some_and(|(gone, _)| gone.id == topic.id) {
                    entries.insert(key("deleted", &name), topic.encode_with(count));
                    continue;
                }
                if known.is_none_or(|(known, count_then)| known.encode_with(count_then) != topic.encode_with(count)) {
                    notes.push(format!("topic {name} is restored from the copy of its definition in {first}"));
                }
                (topic, count)
            }
            (None, Some(known)) => {
                notes.push(format!("topic {name} may have lost a change of its settings; check them"));
                known
            }
            (None, None) => {
                unknown.push((name, folders));
                continue;
            }
        };
        entries.insert(key("topic", &name), topic.encode_with(count.max(folders)));
        topics.insert(topic.into());
    }
    for (name, count) in unknown {
        notes.push(format!(
            "topic {name} is rebuilt from its folders with {count} partitions; its settings and its groups' offsets \
             are lost, and retention is off until you set it"
        ));
        let settings = ["retention.ms", "retention.bytes"].map(|name| (name.into(), "-1".into())).into();
        let topic = Topic { number: topics.number_for(&name)?, name, id: random_id()?, settings, partitions: vec![] };
        entries.insert(key("topic", &topic.name), topic.encode_with(count));
        topics.insert(topic.into());
    }
    notes.extend(listed.keys().map(|name| format!("topic {name} has no folders, and is taken for deleted")));
    let issued = readable.get(&key("log", "producers")).and_then(|value| Reader::new(value).i64()).unwrap_or(0);
    entries.insert(key("log", "producers"), fresh_number(issued, now_ms).to_be_bytes().into());
    entries.insert(key("log", "cluster"), cluster.map_or_else(new_cluster_id, Ok)?);
    entries.insert(key("log", "format"), FORMAT.into());
    Ok(entries)
}

/// Repairs the log in a folder, and returns a sentence for each finding. It may be interrupted and repeated.
pub fn repair(disk: Arc<dyn Disk>, options: LogOptions, is_dry_run: bool, now_ms: i64) -> Result<Vec<String>> {
    let (names, mut found, mut notes) = (disk.list()?, Verification::default(), Vec::new());
    let has = |wanted: &str| names.iter().any(|name| name == wanted);
    ensure!(
        has(CATALOG) || !partition_counts(&*disk, &names).is_empty(),
        InvalidConfig,
        "expected a log in {}, but it has neither a catalog nor partitions",
        disk.path("").display()
    );
    let mut entries = if has(CATALOG) { found.read_journal(&*disk.folder(CATALOG)?)? } else { Entries::new() };
    let format = entries.get(&key("log", "format"));
    format.map_or(Ok(()), |format| check_format(&*disk, format))?;
    if format.is_none() || !found.damage.is_empty() {
        notes.extend(found.damage.iter().map(ToString::to_string));
        notes.push(format!("{} is rebuilt from its readable entries and the folders", disk.path(CATALOG).display()));
        entries = rebuild(&*disk, &entries, now_ms, &mut notes)?;
        if !is_dry_run {
            // Before the damage is mended, so that an interrupted repair leaves a catalog that is still refused.
            let mut catalog = Journal::open(&Context::new(options.index_cache, true), disk.folder(CATALOG)?)?;
            let gone = catalog.entries.keys().filter(|key| !entries.contains_key(*key)).map(|key| (key.clone(), None));
            let changes = gone.chain(entries.iter().map(|(key, value)| (key.clone(), Some(value.clone())))).collect();
            catalog.write_durably(changes)?;
            catalog.partition.close()?;
            mend(&*disk.folder(CATALOG)?, false)?;
        }
    }
    if has_offsets(&*disk)? {
        let damage = mend(&*disk.folder(OFFSETS)?, is_dry_run)?;
        notes.extend(damage.iter().map(|damage| format!("{damage}; a group may continue from an earlier commit")));
    } else if !topics_in(&entries, b"topic/").is_empty() {
        let path = disk.path(OFFSETS);
        notes.push(format!("{} is missing or empty: every group starts at its auto.offset.reset", path.display()));
        if !is_dry_run {
            Journal::open(&Context::new(options.index_cache, true), disk.folder(OFFSETS)?)?.partition.close()?;
            disk.sync()?;
        }
    }
    for (name, (_, count)) in topics_in(&entries, b"topic/") {
        for folder in (0..count).map(|index| partition_folder(&name, index)) {
            if has(&folder) && !is_blank(&*disk.folder(&folder)?)? {
                notes.extend(mend(&*disk.folder(&folder)?, is_dry_run)?.iter().map(ToString::to_string));
                continue;
            }
            notes.push(format!(
                "{} is missing or empty: all its records are lost; it continues above every offset that it used",
                disk.path(&folder).display()
            ));
            if !is_dry_run {
                disk.folder(&folder)?;
            }
        }
    }
    if !is_dry_run && !notes.is_empty() {
        // A start gives empty folders their offsets, and rebuilds the indexes.
        Log::open(disk, options, now_ms)?.close()?;
    }
    Ok(notes)
}
