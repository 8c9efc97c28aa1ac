//! The context of one request, and its permission checks.

use std::sync::Arc;

use super::{Broker, Session};
use crate::access::{Action, Permissions, Users};
use crate::groups::subscribed_topics;
use crate::wire::Writer;
use crate::{Code, Log, Partition, Result, Topic};

/// The value of "authorized operations" fields that means: not reported.
pub(super) const OPERATIONS_OMITTED: i32 = i32::MIN;

pub(super) struct Call<'a> {
    pub broker: &'a Arc<Broker>,
    pub log: &'a Arc<Log>,
    pub users: Option<Arc<Users>>,
    pub session: &'a mut Session,
    pub client_id: &'a str,
    /// On the monotonic clock.
    pub now_ms: i64,
}

/// A partition of a topic that may not have been found. The error keeps no text, which a request could multiply.
pub(super) fn partition_of(topic: &Result<Arc<Topic>>, index: i32) -> Result<&Arc<Partition>> {
    Ok(topic.as_ref().map_err(|error| error.code)?.partition(index).map_err(|error| error.code)?)
}

impl Call<'_> {
    fn is_permitted(&self, test: impl FnOnce(&Permissions) -> bool) -> bool {
        self.users
            .as_ref()
            .is_none_or(|users| self.session.login.user(users).is_some_and(|user| test(&user.permissions)))
    }

    fn demand(&self, is_permitted: bool, code: Code, action: Action, object: &str) -> Result<()> {
        if is_permitted {
            return Ok(());
        }
        let text = format!(
            "{} from {}: no permission to {action:?} {object:.250}",
            self.session.login.name(),
            self.session.peer.ip()
        );
        self.log.monitor().requests_denied.add(1);
        self.log.monitor().report("request_denied", text.clone());
        Err(code.because(text))
    }

    pub(super) fn may(&self, action: Action, topic: &str) -> bool {
        self.is_permitted(|permissions| permissions.allow(action, topic))
    }

    pub(super) fn require(&self, action: Action, topic: &str) -> Result<()> {
        self.demand(self.may(action, topic), Code::TopicAuthorizationFailed, action, topic)
    }

    pub(super) fn require_anywhere(&self, action: Action) -> Result<()> {
        self.demand(
            self.is_permitted(|permissions| permissions.allow_anywhere(action)),
            Code::ClusterAuthorizationFailed,
            action,
            "this server",
        )
    }

    /// Groups have no permissions of their own. A user may use one if they may read every topic that it consumes.
    pub(super) fn may_use_group(&self, group: &str) -> bool {
        self.is_permitted(|permissions| {
            let may_read = |topic: &str| permissions.allow(Action::Read, topic);
            let members = || self.log.describe_group(group, self.now_ms).unwrap_or_default().members;
            permissions.global & Action::Read as u8 != 0
                || permissions.allow_anywhere(Action::Read)
                    && self.log.committed_offsets(group).iter().all(|(topic, ..)| may_read(&topic.name))
                    && members().iter().flat_map(|member| subscribed_topics(&member.metadata)).all(may_read)
        })
    }

    pub(super) fn require_group(&self, group: &str) -> Result<()> {
        self.demand(self.may_use_group(group), Code::GroupAuthorizationFailed, Action::Read, group)
    }

    pub(super) fn topic(&self, action: Action, name: &str) -> Result<Arc<Topic>> {
        self.require(action, name)?;
        self.log.topic(name)
    }

    /// Newer requests name a topic by its id instead.
    pub(super) fn topic_or_id(&self, action: Action, name: Option<&str>, id: u128) -> Result<Arc<Topic>> {
        match name.filter(|name| id == 0 || !name.is_empty()) {
            Some(name) => self.topic(action, name),
            None => self.log.topic_by_id(id).and_then(|topic| self.require(action, &topic.name).map(|()| topic)),
        }
    }

    pub(super) fn visible_topics(&self) -> Vec<Arc<Topic>> {
        self.log.topics().into_iter().filter(|topic| self.may(Action::Describe, &topic.name)).collect()
    }

    /// Writes a node's id, host and port.
    pub(super) fn write_node<'w>(&self, w: &'w mut Writer, node: usize) -> &'w mut Writer {
        let (host, reached) = (&self.broker.host, self.session.local.ip().to_canonical().to_string());
        w.i32(node as i32).string(if host.is_empty() { &reached } else { host }).i32(self.broker.ports[node].into())
    }
}
