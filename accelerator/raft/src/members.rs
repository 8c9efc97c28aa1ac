//! Who belongs to the cluster.

use crate::NodeId;
use crate::bytes::{Reader, put_sized};
use crate::mutants::Mutant;

const RETIRED_KEPT: usize = 256;

/// One node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Drawn when its folder was created.
    pub id: NodeId,
    /// `HOST:PORT`.
    pub address: String,
    /// False for a learner, which is still catching up.
    pub is_voter: bool,
}

/// A configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// In the order of joining.
    pub nodes: Vec<Member>,
    /// Removed ids, which may not join again.
    pub retired: Vec<NodeId>,
}

impl Members {
    /// The member with this id.
    pub fn get(&self, id: NodeId) -> Option<&Member> {
        self.nodes.iter().find(|member| member.id == id)
    }

    /// The ids of the voters.
    pub fn voters(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().filter(|member| member.is_voter).map(|member| member.id)
    }

    /// Whether this id votes.
    pub fn is_voter(&self, id: NodeId) -> bool {
        self.voters().any(|voter| voter == id)
    }

    /// The highest value that a majority of the voters has reached.
    pub(crate) fn quorum(&self, value: impl Fn(NodeId) -> u64) -> u64 {
        let mut values: Vec<u64> = self.voters().map(value).collect();
        if !Mutant::CommitWithoutMajority.is_on() {
            values.sort_unstable_by(|a, b| b.cmp(a));
        }
        values.get(values.len() / 2).copied().unwrap_or(0)
    }

    pub(crate) fn without(&self, id: NodeId) -> Self {
        let nodes = self.nodes.iter().filter(|member| member.id != id).cloned().collect();
        Self { nodes, retired: [id].iter().chain(&self.retired).copied().take(RETIRED_KEPT).collect() }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = (self.nodes.len() as u32).to_le_bytes().to_vec();
        for member in &self.nodes {
            out.extend(member.id.to_le_bytes());
            out.push(member.is_voter.into());
            put_sized(&mut out, member.address.as_bytes());
        }
        out.extend((self.retired.len() as u32).to_le_bytes());
        out.extend(self.retired.iter().flat_map(|id| id.to_le_bytes()));
        out
    }

    pub(crate) fn decode(from: &mut Reader) -> Option<Self> {
        let nodes = (0..from.u32()?)
            .map(|_| Some(Member { id: from.u32()?, is_voter: from.array()? != [0], address: from.address()? }))
            .collect::<Option<_>>()?;
        Some(Self { nodes, retired: (0..from.u32()?).map(|_| from.u32()).collect::<Option<_>>()? })
    }
}
