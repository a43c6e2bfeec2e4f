//! Decompresses and hashes streams.

use std::io::{self, BufRead, BufReader, Read, Write};

use flate2::bufread::MultiGzDecoder;
use ring::digest::{Context, SHA256};
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};
use synod_oci::Digest;

pub(crate) const BUFFER_BYTES: usize = 256 << 10;
/// The largest unpacked layer, artifact or archive.
pub(crate) const BYTES_MAX: u64 = 32 << 30;

/// Decompresses gzip and zstd, and passes other data through.
pub(crate) fn decompress<'a>(input: &'a mut dyn Read) -> io::Result<Box<dyn Read + 'a>> {
    let mut input = BufReader::with_capacity(BUFFER_BYTES, input);
    Ok(match input.fill_buf()? {
        [0x1f, 0x8b, ..] => Box::new(MultiGzDecoder::new(input)),
        [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
            Box::new(ZstdFrames { input, frame: FrameDecoder::new() })
        }
        _ => Box::new(input),
    })
}

/// Reads consecutive zstd frames, as `zstd:chunked` layers have them.
struct ZstdFrames<'a> {
    input: BufReader<&'a mut dyn Read>,
    frame: FrameDecoder,
}

impl Read for ZstdFrames<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Self { input, frame } = self;
        while frame.can_collect() == 0 {
            if !frame.is_finished() {
                let strategy = BlockDecodingStrategy::UptoBytes(BUFFER_BYTES);
                frame.decode_blocks(&mut *input, strategy).map_err(io::Error::other)?;
            } else if input.fill_buf()?.is_empty() {
                return Ok(0);
            } else {
                match frame.reset(&mut *input) {
                    Err(FrameDecoderError::ReadFrameHeaderError(
                        ReadFrameHeaderError::SkipFrame { length, .. },
                    )) => {
                        io::copy(&mut input.take(length.into()), &mut io::sink())?;
                    }
                    result => result.map_err(io::Error::other)?,
                }
            }
        }
        frame.read(buffer)
    }
}

/// Hashes and counts what it writes, and fails beyond [`BYTES_MAX`].
pub(crate) struct HashingWriter<'a> {
    output: &'a mut dyn Write,
    hash: Context,
    size: u64,
}

impl<'a> HashingWriter<'a> {
    pub(crate) fn new(output: &'a mut dyn Write) -> Self {
        Self { output, hash: Context::new(&SHA256), size: 0 }
    }

    pub(crate) fn finish(self) -> (Digest, u64) {
        let hash = self.hash.finish().as_ref().try_into().expect("SHA-256 has 32 bytes");
        (Digest::from_sha256(hash), self.size)
    }
}

impl Write for HashingWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.size += bytes.len() as u64;
        if self.size > BYTES_MAX {
            return Err(io::Error::other("the content is larger than 32 GiB"));
        }
        self.hash.update(bytes);
        self.output.write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

/// Copies a stream, and returns its digest and size.
pub(crate) fn copy(input: &mut dyn Read, output: &mut dyn Write) -> io::Result<(Digest, u64)> {
    let mut output = HashingWriter::new(output);
    io::copy(&mut BufReader::with_capacity(BUFFER_BYTES, input), &mut output)?;
    Ok(output.finish())
}
