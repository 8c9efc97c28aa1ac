//! Batches of ring records to and from a socket, each record as three frames.

use std::num::NonZeroUsize;

use pyo3::exceptions::PyOSError;
use pyo3::prelude::*;

use super::libzmq::{AGAIN, Frame, INTERRUPTED};
use super::{Address, Forwarder, split_record};
use crate::batch::Batch;

#[pymethods]
impl Forwarder {
    /// Publish the records from `start` on, whatever their topics; return how many were sent.
    fn send_records(&self, target: NonZeroUsize, records: &Batch, start: usize) -> usize {
        let send = |record| {
            let (topic, rest) = split_record(record)?;
            let (version, body) = rest.split_at_checked(1)?;
            self.send_frames(Address(target.get()).pointer(), [topic, version, body]).ok()
        };
        records.starting_at(start).filter_map(send).count()
    }

    /// Receive up to `limit` messages as records, without blocking. A malformed one keeps only its topic.
    fn receive_records(&self, source: NonZeroUsize, limit: usize) -> PyResult<Batch> {
        let (source, mut frame) = (Address(source.get()).pointer(), Frame::new(&self.functions));
        let (mut bytes, mut ends) = (Vec::new(), Vec::new());
        while ends.len() < limit {
            match frame.receive(source) {
                Ok(()) => {}
                Err(AGAIN | INTERRUPTED) => break,
                Err(error) => return Err(PyOSError::new_err((error, "receiving failed"))),
            }
            let length = u16::try_from(frame.bytes().len()).unwrap_or(u16::MAX);
            bytes.extend(length.to_le_bytes());
            bytes.extend_from_slice(&frame.bytes()[..length.into()]);
            let (topic_end, mut frames, mut is_sound) = (bytes.len(), 1, frame.bytes().len() == usize::from(length));
            while frame.has_more() && frame.receive(source).is_ok() {
                frames += 1;
                is_sound &= frames == 3 || (frames == 2 && frame.bytes().len() == 1);
                if is_sound {
                    bytes.extend_from_slice(frame.bytes());
                }
            }
            if !is_sound || frames != 3 {
                bytes.truncate(topic_end);
            }
            ends.push(bytes.len());
        }
        Ok(Batch::of_parts(bytes, ends))
    }
}
