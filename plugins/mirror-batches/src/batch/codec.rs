//! Compresses and decompresses the records of a batch.

use std::io::{self, Read, Write};

use bytes::{Buf, Bytes};
use lz4_flex::frame::{BlockSize, FrameDecoder, FrameEncoder, FrameInfo};

use super::header::CODEC_BITS;

/// The start of the framing that Java's Snappy library adds. Two version numbers follow it.
const SNAPPY_JAVA_MAGIC: &[u8] = b"\x82SNAPPY\0";
const SNAPPY_JAVA_HEADER_BYTES: usize = 16;
/// Snappy cannot expand data by more than this factor, so a larger declared size is false.
const SNAPPY_RATIO_MAX: usize = 32;

/// How Kafka's clients start an LZ4 frame: independent blocks of up to 64 KiB, without a size or checksums of the data.
const LZ4_USUAL_HEADER: &[u8] = b"\x04\x22\x4d\x18\x60\x40\x82";
const LZ4_BLOCK_BYTES: usize = 64 << 10;
const LZ4_END_MARK: &[u8] = &[0; 4];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Codec {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl Codec {
    /// The codecs with their names in `compression.type`, in the order of their numbers.
    pub const ALL: [(Codec, &'static str); 5] = [
        (Codec::None, "none"),
        (Codec::Gzip, "gzip"),
        (Codec::Snappy, "snappy"),
        (Codec::Lz4, "lz4"),
        (Codec::Zstd, "zstd"),
    ];

    pub fn from_attributes(attributes: i16) -> Result<Codec, String> {
        let number = attributes & CODEC_BITS;

        Codec::ALL.get(number as usize).map(|(codec, _)| *codec).ok_or_else(|| format!("unknown codec {number}"))
    }

    /// Appends the compressed data to `out`, at the level that Kafka's clients use by default.
    pub fn compress(self, data: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
        match self {
            Codec::None => out.extend_from_slice(data),
            Codec::Gzip => {
                let mut encoder = flate2::write::GzEncoder::new(out, flate2::Compression::default());
                encoder.write_all(data)?;
                encoder.finish()?;
            }
            Codec::Snappy => out.extend(snap::raw::Encoder::new().compress_vec(data)?),
            Codec::Lz4 => {
                let mut encoder = FrameEncoder::with_frame_info(FrameInfo::new().block_size(BlockSize::Max64KB), out);
                encoder.write_all(data)?;
                // Without a flush, a frame with a single block would state its size. Kafka's clients omit it.
                encoder.flush()?;
                encoder.finish()?;
            }
            Codec::Zstd => out.extend(zstd::bulk::compress(data, zstd::DEFAULT_COMPRESSION_LEVEL)?),
        }

        Ok(())
    }

    pub fn decompress(self, data: Bytes, bytes_max: usize) -> Result<Bytes, String> {
        let input = &data[..];
        let output = match self {
            Codec::None => return Ok(data),
            Codec::Gzip => read_all(flate2::bufread::MultiGzDecoder::new(input), input.len(), bytes_max),
            Codec::Snappy => decompress_snappy(input, bytes_max),
            Codec::Lz4 => decompress_lz4(input, bytes_max),
            Codec::Zstd => zstd::Decoder::with_buffer(input).and_then(|it| read_all(it, input.len(), bytes_max)),
        };

        output.map(Bytes::from).map_err(|error| format!("cannot decompress the batch: {error}"))
    }
}

fn read_all(decoder: impl Read, input_bytes: usize, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut output = Vec::with_capacity(bytes_max.min(input_bytes * 3));
    decoder.take(bytes_max as u64 + 1).read_to_end(&mut output)?;

    if output.len() > bytes_max { Err(too_large(bytes_max)) } else { Ok(output) }
}

fn too_large(bytes_max: usize) -> io::Error {
    io::Error::other(format!("it has more than {bytes_max} bytes"))
}

/// `FrameDecoder` clears a whole block's worth of memory for each frame. That takes longer than decoding a tiny batch.
fn decompress_lz4(input: &[u8], bytes_max: usize) -> io::Result<Vec<u8>> {
    let output_bytes_max = bytes_max.min(LZ4_BLOCK_BYTES);
    let output = only_lz4_block(input).and_then(|block| lz4_flex::block::decompress(block, output_bytes_max).ok());

    output.map_or_else(|| read_all(FrameDecoder::new(input), input.len(), bytes_max), Ok)
}

/// Returns the block of a frame that has the usual header and a single compressed block.
fn only_lz4_block(frame: &[u8]) -> Option<&[u8]> {
    let blocks = frame.strip_prefix(LZ4_USUAL_HEADER)?.strip_suffix(LZ4_END_MARK)?;
    let (length, block) = blocks.split_first_chunk()?;

    (u32::from_le_bytes(*length) as usize == block.len()).then_some(block)
}

fn decompress_snappy(input: &[u8], bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut output = Vec::new();
    if !input.starts_with(SNAPPY_JAVA_MAGIC) {
        append_snappy_block(input, &mut output, bytes_max)?;
        return Ok(output);
    }

    let mut rest = input.get(SNAPPY_JAVA_HEADER_BYTES..).ok_or(io::ErrorKind::UnexpectedEof)?;
    while !rest.is_empty() {
        let length = rest.try_get_u32()? as usize;
        let block = rest.split_off(..length).ok_or(io::ErrorKind::UnexpectedEof)?;
        append_snappy_block(block, &mut output, bytes_max)?;
    }

    Ok(output)
}

fn append_snappy_block(block: &[u8], output: &mut Vec<u8>, bytes_max: usize) -> io::Result<()> {
    let start = output.len();
    let length = snap::raw::decompress_len(block)?;
    if length > block.len() * SNAPPY_RATIO_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    if start + length > bytes_max {
        return Err(too_large(bytes_max));
    }

    output.resize(start + length, 0);
    snap::raw::Decoder::new().decompress(block, &mut output[start..])?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lz4_frames_with_any_number_of_blocks_are_decoded() {
        for (bytes, is_one_compressed_block) in [(0, false), (3, false), (500, true), (65_536, true), (65_537, false)] {
            let data = Vec::from_iter(b"record".iter().copied().cycle().take(bytes));
            let mut frame = Vec::new();
            Codec::Lz4.compress(&data, &mut frame).unwrap();

            assert_eq!(only_lz4_block(&frame).is_some(), is_one_compressed_block, "{bytes} bytes");
            assert_eq!(Codec::Lz4.decompress(frame.into(), usize::MAX / 2).unwrap(), data);
        }
    }
}
