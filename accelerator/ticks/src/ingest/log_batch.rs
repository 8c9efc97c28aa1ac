//! Serialized messages in the framing of a record batch (`relay/protocol/record_batch.py`).

/// The same limits as in `ingestors/feeds/kinds/log_batch.py`.
pub(super) const MESSAGES_MAX: usize = 100;
const BYTES_MAX: usize = 32 * 1024;
/// A lane with so many full records declines, which makes Python drain it.
pub(super) const RECORDS_MAX: usize = 100;

/// Messages, each after its length, and their count. They fit one log record.
pub type Framed = (Vec<u8>, usize);

#[derive(Default)]
pub(super) struct LogBatch(Vec<Framed>);

impl LogBatch {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.len() > RECORDS_MAX
    }

    pub(super) fn add(&mut self, body: &[u8]) {
        match self.0.last_mut() {
            Some((bytes, count)) if *count < MESSAGES_MAX && bytes.len() < BYTES_MAX => {
                frame(body, bytes);
                *count += 1;
            }
            last => {
                // A busy feed's next record will be as large as its last.
                let mut bytes = Vec::with_capacity(last.map_or(0, |(bytes, _)| bytes.len() + 256));
                frame(body, &mut bytes);
                self.0.push((bytes, 1));
            }
        }
    }

    pub(super) fn drain(&mut self) -> Vec<Framed> {
        std::mem::take(&mut self.0)
    }
}

pub(super) fn frame(body: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(&(body.len() as u32).to_le_bytes());
    out.extend_from_slice(body);
}
