//! Users and what they may do. The embedding application owns the table and may replace it at any time.

use std::collections::HashMap;

use crate::topic::stream_of;

/// Users by name.
pub type Users = HashMap<String, User>;

/// What a request needs, as a bit of a [`Permissions`] mask.
#[derive(Clone, Copy, Debug)]
pub enum Action {
    /// See a topic, its offsets and its settings.
    Describe = 1,
    /// Fetch, join groups and commit offsets.
    Read = 2,
    /// Produce.
    Write = 4,
    /// Create, change and delete.
    Manage = 8,
    /// See the server's folder and settings.
    Inspect = 16,
}

/// Masks of [`Action`]s. A wider scope includes the narrower ones, and `*` in a name matches any text.
#[derive(Clone, Default)]
pub struct Permissions {
    /// For everything.
    pub global: u8,
    /// By stream name.
    pub streams: HashMap<String, u8>,
    /// By full topic name.
    pub topics: HashMap<String, u8>,
}

fn matches(pattern: &str, name: &str) -> bool {
    let Some((head, rest)) = pattern.split_once('*') else { return pattern == name };
    let (middle, tail) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = name.strip_prefix(head).and_then(|name| name.strip_suffix(tail));
    inner.and_then(|inner| middle.split('*').try_fold(inner, |left, part| Some(left.split_once(part)?.1))).is_some()
}

impl Permissions {
    pub(crate) fn allow(&self, action: Action, topic: &str) -> bool {
        let streams =
            self.streams.iter().filter(|(pattern, _)| topic.contains('.') && matches(pattern, stream_of(topic)));
        let topics = self.topics.iter().filter(|(pattern, _)| matches(pattern, topic));
        let mask = streams.chain(topics).fold(self.global, |all, (_, mask)| all | mask);
        // No client can use a topic without its metadata.
        mask & action as u8 != 0 || matches!(action, Action::Describe) && mask & !(Action::Inspect as u8) != 0
    }

    pub(crate) fn allow_anywhere(&self, action: Action) -> bool {
        self.streams.values().chain(self.topics.values()).chain([&self.global]).any(|mask| mask & action as u8 != 0)
    }
}

/// A SCRAM-SHA-512 verifier (RFC 5802).
#[derive(Clone)]
#[allow(missing_docs, reason = "named as in the RFC")]
pub struct Verifier {
    pub salt: Vec<u8>,
    pub iterations: u32,
    pub stored_key: [u8; 64],
    pub server_key: [u8; 64],
}

/// One user.
#[derive(Clone, Default)]
pub struct User {
    /// For logins with SCRAM.
    pub verifier: Option<Verifier>,
    /// For logins with PLAIN: each token's SHA-256, and its expiry in milliseconds since the Unix epoch.
    pub tokens: HashMap<[u8; 32], i64>,
    /// Checked on each request.
    pub permissions: Permissions,
}
