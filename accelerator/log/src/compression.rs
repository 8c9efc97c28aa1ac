//! The compression codecs of record batches.

use std::borrow::Cow;
use std::io::{self, Read, Write};

use crate::error::ensure;
use crate::wire::Reader;
use crate::{Code, Result};

/// Java clients wrap Snappy blocks in the framing of the xerial library.
const XERIAL_MAGIC: &[u8] = b"\x82SNAPPY\0";

/// A codec, numbered as in a batch's attributes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "named after their formats")]
pub enum Compression {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl Compression {
    pub(crate) const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    /// The codec with this name.
    pub fn named(name: &str) -> Result<Self> {
        match name {
            "none" | "uncompressed" => Ok(Self::None),
            "gzip" => Ok(Self::Gzip),
            "snappy" => Ok(Self::Snappy),
            "lz4" => Ok(Self::Lz4),
            "zstd" => Ok(Self::Zstd),
            _ => Err(Code::InvalidConfig
                .because(format!("expected compression none, gzip, snappy, lz4 or zstd, got {name:?}"))),
        }
    }

    pub(crate) fn compress(self, plain: &[u8], out: &mut Vec<u8>) -> Result<()> {
        match self {
            Self::None => out.extend_from_slice(plain),
            Self::Gzip => {
                _ = flate2::bufread::GzEncoder::new(plain, flate2::Compression::default()).read_to_end(out)?;
            }
            Self::Snappy => out.extend(snap::raw::Encoder::new().compress_vec(plain).map_err(io::Error::from)?),
            Self::Lz4 => {
                let info = lz4_flex::frame::FrameInfo::new().block_size(lz4_flex::frame::BlockSize::Max64KB);
                let mut encoder = lz4_flex::frame::FrameEncoder::with_frame_info(info, out);
                encoder.write_all(plain)?;
                encoder.finish().map_err(io::Error::from)?;
            }
            #[cfg(feature = "zstd")]
            Self::Zstd => out.extend(zstd::bulk::compress(plain, 0)?),
            #[cfg(not(feature = "zstd"))]
            Self::Zstd => return Err(Code::UnsupportedCompressionType.into()),
        }
        Ok(())
    }

    pub(crate) fn decompress(self, packed: &[u8], limit: usize) -> Result<Cow<'_, [u8]>> {
        let mut plain = Vec::new();
        let mut drain = |decoder: &mut dyn Read| decoder.take(limit as u64 + 1).read_to_end(&mut plain).ok();
        let length = match self {
            Self::None => return Ok(packed.into()),
            Self::Gzip => drain(&mut flate2::bufread::MultiGzDecoder::new(packed)),
            Self::Snappy => decompress_snappy(packed, limit, &mut plain),
            Self::Lz4 => drain(&mut lz4_flex::frame::FrameDecoder::new(packed)),
            #[cfg(feature = "zstd")]
            Self::Zstd => drain(&mut zstd::Decoder::with_buffer(packed)?),
            #[cfg(not(feature = "zstd"))]
            Self::Zstd => return Err(Code::UnsupportedCompressionType.into()),
        };
        let length =
            length.ok_or_else(|| Code::InvalidRecord.because(format!("the batch is not valid {self:?} data")))?;
        ensure!(
            length <= limit,
            MessageTooLarge,
            "the batch decompresses to more than {limit} bytes; send smaller ones"
        );
        Ok(plain.into())
    }
}

/// Returns the decompressed length, without decompressing beyond `limit`.
fn decompress_snappy(packed: &[u8], limit: usize, plain: &mut Vec<u8>) -> Option<usize> {
    let is_framed = packed.starts_with(XERIAL_MAGIC);
    let mut reader = Reader::new(if is_framed { packed.get(16..)? } else { packed });
    while !reader.rest.is_empty() {
        let block = if is_framed { reader.bytes()? } else { reader.raw(packed.len())? };
        // No Snappy element expands more than 22-fold.
        let length = snap::raw::decompress_len(block).ok().filter(|length| *length <= 22 * block.len())?;
        let start = plain.len();
        if start + length > limit {
            return Some(start + length);
        }
        plain.resize(start + length, 0);
        snap::raw::Decoder::new().decompress(block, &mut plain[start..]).ok()?;
    }
    Some(plain.len())
}
