//! A log: the topics in one folder. Changes go through one writer, which publishes a snapshot that is read without locks.

use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use relay_accel_disk::Disk;

use crate::config::{self, TopicConfig};
use crate::error::ensure;
use crate::groups::Coordinator;
use crate::storage::{Context, Journal, begin_at, is_blank};
use crate::topic::{Topics, check_name, is_partition_folder, partition_folder};
use crate::wire::Reader;
use crate::{
    Code, Error, IndexCache, Monitor, Partition, Pool, Result, Settings, Topic, Verification, lock, random_id,
};

pub(crate) const CATALOG: &str = "catalog";
pub(crate) const OFFSETS: &str = "offsets";
pub(crate) const FORMAT: &[u8] = b"1";
const PARTITIONS_MAX: usize = 1_000_000;
const NEW_PARTITIONS_MAX: usize = 1000;
const PRODUCER_ID_BLOCK: i64 = 1000;
const REPAIR: &str = "restore it from a backup, or run `relay log repair` on the log's folder";

/// How a log is opened.
#[derive(Clone, Debug)]
pub struct LogOptions {
    /// Settings for topics that do not have their own.
    pub topic_defaults: Settings,
    /// Which indexes stay in memory.
    pub index_cache: IndexCache,
    /// Changes whenever the page cache is lost. Empty if unknown, which counts as a change.
    pub boot_id: String,
}

impl Default for LogOptions {
    fn default() -> Self {
        let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        Self { topic_defaults: Settings::new(), index_cache: IndexCache::default(), boot_id }
    }
}

/// Topics, consumer groups and offsets. It starts no threads; see [`crate::Maintenance`].
pub struct Log {
    pub(crate) disk: Arc<dyn Disk>,
    context: Arc<Context>,
    defaults: Settings,
    cluster_id: String,
    topics: ArcSwap<Topics>,
    /// Held while a topic changes, which may take long. The catalog is locked only to write to it.
    changing: Mutex<()>,
    catalog: Mutex<Journal>,
    next_producer_id: Mutex<i64>,
    pub(crate) offsets: Mutex<Journal>,
    pub(crate) groups: Coordinator,
}

pub(crate) fn key(kind: &str, name: &str) -> Vec<u8> {
    format!("{kind}/{name}").into()
}

pub(crate) fn new_cluster_id() -> Result<Vec<u8>> {
    Ok(BASE64_URL_SAFE_NO_PAD.encode(random_id()?.to_be_bytes()).into())
}

pub(crate) fn check_format(disk: &dyn Disk, format: &[u8]) -> Result<()> {
    let (folder, found) = (disk.path(""), format.escape_ascii());
    ensure!(format == FORMAT, InvalidConfig, "expected log format 1 in {}, got {found}; upgrade", folder.display());
    Ok(())
}

/// Where a counter continues whose last value is lost: at the clock's microseconds, which no counter has overtaken
/// unless it averaged a million a second. It is a multiple of `PRODUCER_ID_BLOCK`.
pub(crate) fn fresh_number(at_least: i64, now_ms: i64) -> i64 {
    (now_ms.max(at_least / 1000) + 1) * 1000
}

/// Whether the journal of the groups' offsets is there.
pub(crate) fn has_offsets(disk: &dyn Disk) -> Result<bool> {
    Ok(disk.list()?.iter().any(|name| name == OFFSETS) && !is_blank(&*disk.folder(OFFSETS)?)?)
}

/// Opens the catalog, or starts one. Unlike a topic it is not used when damaged, since topics would silently vanish.
fn open_catalog(disk: &dyn Disk, context: &Arc<Context>) -> Result<Journal> {
    let (folder, mut found, names) = (disk.path("").display().to_string(), Verification::default(), disk.list()?);
    let has_partitions = names.iter().any(|name| is_partition_folder(name));
    let lost = || Error::damaged(format!("{folder} has partitions but no catalog; {REPAIR}"));
    if has_partitions && !names.iter().any(|name| name == CATALOG) {
        return Err(lost());
    }
    found.check(&*disk.folder(CATALOG)?)?;
    if let Some(damage) = found.damage.iter().find(|damage| !damage.offsets.is_empty()) {
        return Err(Error::damaged(format!("the catalog is damaged: {damage}; {REPAIR}")));
    }
    let mut catalog = Journal::open(context, disk.folder(CATALOG)?)?;
    match catalog.entries.get(&key("log", "format")) {
        Some(format) => check_format(disk, format)?,
        None if has_partitions => return Err(lost()),
        None => {
            catalog.write_durably(vec![
                (key("log", "format"), Some(FORMAT.into())),
                (key("log", "cluster"), Some(new_cluster_id()?)),
            ])?;
        }
    }
    Ok(catalog)
}

impl Log {
    /// Opens or creates a log, and recovers it from a crash.
    pub fn open(disk: Arc<dyn Disk>, options: LogOptions, now_ms: i64) -> Result<Self> {
        TopicConfig::parse(&[&options.topic_defaults])?;
        let boot_id = options.boot_id.as_bytes();
        let has_rebooted = boot_id.is_empty() || disk.read("boot")?.is_none_or(|last| last != boot_id);
        let context = Context::new(options.index_cache, has_rebooted);
        let catalog = open_catalog(&*disk, &context)?;
        // Groups would silently start over. The folder exists before any topic does.
        if catalog.under(b"topic/").next().is_some() && !has_offsets(&*disk)? {
            return Err(Error::damaged(format!("{} is missing or empty; {REPAIR}", disk.path(OFFSETS).display())));
        }
        let value = |name| catalog.entries.get(&key("log", name)).map_or(&[][..], Vec::as_slice);
        let log = Self {
            cluster_id: String::from_utf8_lossy(value("cluster")).into(),
            next_producer_id: Mutex::new(Reader::new(value("producers")).i64().unwrap_or(PRODUCER_ID_BLOCK)),
            offsets: Mutex::new(Journal::open(&context, disk.folder(OFFSETS)?)?),
            changing: Mutex::default(),
            catalog: Mutex::new(catalog),
            defaults: options.topic_defaults,
            topics: ArcSwap::default(),
            groups: Coordinator::default(),
            context,
            disk,
        };
        log.open_topics(now_ms)?;
        if has_rebooted {
            // Overwritten in place, which works on a full disk. If the write is lost, the machine has rebooted again.
            let file = log.disk.open("boot")?;
            file.write_at(0, boot_id)?;
            file.truncate(boot_id.len() as u64)?;
        }
        log.context.pool.trim();
        Ok(log)
    }

    fn open_topics(&self, now_ms: i64) -> Result<()> {
        let listed: Vec<_> =
            lock(&self.catalog).under(b"topic/").filter_map(|(_, value)| Topic::decode(value)).collect();
        let mut topics = Topics::default();
        let folders: std::collections::HashSet<_> = self.disk.list()?.into_iter().collect();
        for (mut topic, count) in listed {
            let config = self.config(&topic.settings)?;
            for index in 0..count {
                let name = partition_folder(&topic.name, index);
                if !folders.contains(&name) {
                    return Err(Error::damaged(format!("{} is missing; {REPAIR}", self.disk.path(&name).display())));
                }
                let folder = self.disk.folder(&name)?;
                if is_blank(&*folder)? {
                    self.continue_after_loss(&topic, index, &*folder, now_ms)?;
                }
                topic.partitions.push(Partition::open(&self.context, folder, config, now_ms)?);
            }
            self.write_copy(&topic);
            topics.insert(topic.into());
        }
        self.topics.store(topics.into());
        self.finish_deletions()
    }

    /// Lets a partition whose folder was emptied continue above its old offsets, and its groups with it.
    fn continue_after_loss(&self, topic: &Topic, index: usize, folder: &dyn Disk, now_ms: i64) -> Result<()> {
        let start = fresh_number(0, now_ms);
        self.move_offsets(topic, index as i32, start)?;
        begin_at(folder, start)?;
        let detail = format!("{} was empty; the partition continues at offset {start}", folder.path("").display());
        self.monitor().damage_found.add(1);
        self.monitor().report("records_lost", detail);
        Ok(())
    }

    fn write_copy(&self, topic: &Topic) {
        if let Ok(folder) = self.disk.folder(&partition_folder(&topic.name, 0)) {
            topic.write_copy(&*folder, &self.cluster_id);
        }
    }

    fn config(&self, settings: &Settings) -> Result<TopicConfig> {
        TopicConfig::parse(&[&self.defaults, settings])
    }

    /// Every setting of a topic that has these overrides.
    pub fn effective_settings(&self, settings: &Settings) -> Settings {
        config::effective(&[&self.defaults, settings])
    }

    /// Identifies this log for as long as its folder exists.
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Counters and events.
    pub fn monitor(&self) -> &Monitor {
        &self.context.monitor
    }

    /// The buffers for reads in this process.
    pub fn pool(&self) -> &Arc<Pool> {
        &self.context.pool
    }

    /// All topics, ordered by name.
    pub fn topics(&self) -> Vec<Arc<Topic>> {
        self.topics.load().by_name.values().cloned().collect()
    }

    /// The topic with this name.
    pub fn topic(&self, name: &str) -> Result<Arc<Topic>> {
        self.topics.load().by_name.get(name).cloned().ok_or_else(|| {
            Code::UnknownTopicOrPartition
                .because(format!("topic {name:?} does not exist; check its name, or create it"))
        })
    }

    pub(crate) fn topic_by_id(&self, id: u128) -> Result<Arc<Topic>> {
        Ok(self.topics.load().by_id.get(&id).ok_or(Code::UnknownTopicId)?.clone())
    }

    pub(crate) fn check_new_topic(&self, name: &str, partitions: i32, settings: &Settings) -> Result<()> {
        check_name(name)?;
        ensure!(self.topic(name).is_err(), TopicAlreadyExists, "topic {name} already exists");
        self.check_settings(settings)?;
        Self::check_growth(0, partitions)
    }

    pub(crate) fn check_settings(&self, settings: &Settings) -> Result<()> {
        self.config(settings).map(drop)
    }

    pub(crate) fn check_growth(current: usize, wanted: i32) -> Result<()> {
        let (least, most) = (current + 1, PARTITIONS_MAX.min(current + NEW_PARTITIONS_MAX));
        ensure!(
            (least..=most).contains(&(wanted as usize)),
            InvalidPartitions,
            "expected {least} to {most} partitions, got {wanted}"
        );
        Ok(())
    }

    /// Creates a topic durably.
    pub fn create_topic(&self, name: &str, partitions: i32, settings: Settings) -> Result<Arc<Topic>> {
        let _changing = lock(&self.changing);
        self.check_new_topic(name, partitions, &settings)?;
        self.finish_deletions()?;
        let topic = Topic {
            name: name.into(),
            id: random_id()?,
            number: self.topics.load().number_for(name)?,
            settings,
            partitions: Vec::new(),
        };
        self.grow(topic, partitions as usize)
    }

    /// Adds partitions until the topic has `partitions`.
    pub fn grow_topic(&self, name: &str, partitions: i32) -> Result<Arc<Topic>> {
        let _changing = lock(&self.changing);
        let topic = Topic::clone(&*self.topic(name)?);
        Self::check_growth(topic.partitions.len(), partitions)?;
        self.grow(topic, partitions as usize)
    }

    fn grow(&self, mut topic: Topic, count: usize) -> Result<Arc<Topic>> {
        lock(&self.catalog).partition.bounds()?;
        let total = self.partitions().len() + count - topic.partitions.len();
        // Each partition keeps two files open, and a third of the limit is left for connections and reads.
        let room = rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX) / 3;
        ensure!(
            total as u64 <= room,
            PolicyViolation,
            "the limit on open files allows {room} partitions, not {total}; raise ulimit -n"
        );
        let config = self.config(&topic.settings)?;
        for index in topic.partitions.len()..count {
            let folder = self.disk.folder(&partition_folder(&topic.name, index))?;
            topic.partitions.push(Partition::open(&self.context, folder, config, 0)?);
        }
        self.disk.sync()?;
        self.publish(topic)
    }

    fn publish(&self, topic: Topic) -> Result<Arc<Topic>> {
        lock(&self.catalog).write_durably(vec![(key("topic", &topic.name), Some(topic.encode()))])?;
        self.write_copy(&topic);
        let (topic, mut topics) = (Arc::new(topic), Topics::clone(&self.topics.load()));
        topics.insert(topic.clone());
        self.topics.store(topics.into());
        Ok(topic)
    }

    /// Changes the settings of a topic.
    pub fn configure_topic(&self, name: &str, change: impl FnOnce(&mut Settings)) -> Result<()> {
        let _changing = lock(&self.changing);
        let mut topic = Topic::clone(&*self.topic(name)?);
        change(&mut topic.settings);
        let config = self.config(&topic.settings)?;
        self.publish(topic)?.partitions.iter().try_for_each(|partition| partition.configure(config))
    }

    /// Deletes a topic with its records and committed offsets.
    pub fn delete_topic(&self, name: &str) -> Result<()> {
        let _changing = lock(&self.changing);
        let (topic, mut topics) = (self.topic(name)?, Topics::clone(&self.topics.load()));
        lock(&self.catalog)
            .write_durably(vec![(key("topic", name), None), (key("deleted", name), Some(topic.encode()))])?;
        topics.by_name.remove(name);
        topics.by_id.remove(&topic.id);
        self.topics.store(topics.into());
        topic.partitions.iter().for_each(|partition| partition.discard());
        self.finish_deletions()
    }

    fn finish_deletions(&self) -> Result<()> {
        let deleted: Vec<_> =
            lock(&self.catalog).under(b"deleted/").filter_map(|(_, value)| Topic::decode(value)).collect();
        for (topic, count) in deleted {
            (0..count).try_for_each(|index| self.disk.remove_folder(&partition_folder(&topic.name, index)))?;
            self.disk.sync()?;
            self.forget_offsets_of(topic.id)?;
            lock(&self.catalog).write_durably(vec![(key("deleted", &topic.name), None)])?;
        }
        Ok(())
    }

    /// An id for an idempotent producer, which this log has never given out.
    pub fn new_producer_id(&self) -> Result<i64> {
        let mut next = lock(&self.next_producer_id);
        if *next % PRODUCER_ID_BLOCK == 0 {
            let block_end = (*next + PRODUCER_ID_BLOCK).to_be_bytes();
            lock(&self.catalog).write_durably(vec![(key("log", "producers"), Some(block_end.into()))])?;
        }
        *next += 1;
        Ok(*next - 1)
    }

    fn partitions(&self) -> Vec<Arc<Partition>> {
        self.topics.load().by_name.values().flat_map(|topic| topic.partitions.clone()).collect()
    }

    /// Syncs the partitions whose interval has passed, and returns the milliseconds until the next one is due.
    pub fn sync_due(&self, now_ms: i64) -> i64 {
        // A partition reports its own failure.
        self.partitions().iter().filter_map(|partition| partition.sync_if_due(now_ms).ok()).min().unwrap_or(i64::MAX)
    }

    /// Applies retention and compacts the metadata. It goes on after an error, and returns the first.
    pub fn clean(&self, now_ms: i64) -> Result<()> {
        self.context.pool.trim();
        self.groups.expire(crate::monotonic_ms());
        let retained = self.partitions().into_iter().map(|partition| partition.apply_retention(now_ms));
        let compacted = [&self.catalog, &self.offsets].into_iter().map(|journal| {
            let journal = lock(journal);
            let (Some(start), partition) = (journal.snapshot_if_due()?, journal.partition.clone()) else {
                return Ok(());
            };
            // A shard may need the journal before it can finish the sync that this one waits for.
            drop(journal);
            partition.sync()?;
            partition.delete_before(start).map(drop)
        });
        retained.chain(compacted).collect::<Vec<_>>().into_iter().collect()
    }

    /// Syncs and closes every file. Stop the log's servers first.
    pub fn close(&self) -> Result<()> {
        let _changing = lock(&self.changing);
        let journals = [&self.catalog, &self.offsets].map(|journal| lock(journal).partition.clone());
        journals
            .into_iter()
            .chain(self.partitions())
            .map(|partition| partition.close())
            .collect::<Vec<_>>()
            .into_iter()
            .collect()
    }
}
