//! The algorithms of the compressed protocol, and their negotiation in the handshake.

use std::{cell::RefCell, io};

use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress, Status};

const CLIENT_COMPRESS: u32 = 0x20;
const CLIENT_ZSTD_COMPRESSION_ALGORITHM: u32 = 0x400_0000;
/// The server's default. The client chooses the level for both directions.
const ZSTD_LEVEL: u8 = 3;
/// Higher levels save few bytes, and would make a core slower than a link of 100 Mbit/s.
const ZLIB_LEVEL: u32 = 2;

// Frames are independent of each other, so all connections of a thread can share the large contexts.
thread_local! {
    static ZLIB_ENCODER: RefCell<Compress> = RefCell::new(Compress::new(Compression::new(ZLIB_LEVEL), true));
    static ZLIB_DECODER: RefCell<Decompress> = RefCell::new(Decompress::new(true));
    static ZSTD_ENCODER: RefCell<zstd::bulk::Compressor<'static>> = RefCell::default();
    static ZSTD_DECODER: RefCell<zstd::bulk::Decompressor<'static>> = RefCell::default();
}

/// An algorithm of the compressed protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Algorithm {
    Zlib,
    /// Costs the server a fraction of zlib's CPU time. MySQL has it since 8.0.18.
    Zstd,
}

impl Algorithm {
    /// Returns the best algorithm among the capabilities in a server's greeting, or `None` if it offers none.
    pub fn offered_by(server_capabilities: u32) -> Option<Self> {
        [Self::Zstd, Self::Zlib]
            .into_iter()
            .find(|algorithm| server_capabilities & algorithm.capability() != 0)
    }

    const fn capability(self) -> u32 {
        match self {
            Self::Zlib => CLIENT_COMPRESS,
            Self::Zstd => CLIENT_ZSTD_COMPRESSION_ALGORITHM,
        }
    }

    /// Makes the payload of a client's handshake response request this algorithm.
    pub fn request_in(self, response: &mut Vec<u8>) {
        for (byte, flags) in response.iter_mut().zip(self.capability().to_le_bytes()) {
            *byte |= flags;
        }
        if self == Self::Zstd {
            response.push(ZSTD_LEVEL);
        }
    }

    /// Compresses `plain` into the start of `compressed`, and returns the length. Returns `None` if the result does not
    /// fit.
    pub(super) fn compress(self, plain: &[u8], compressed: &mut [u8]) -> Option<usize> {
        match self {
            Self::Zlib => ZLIB_ENCODER.with_borrow_mut(|encoder| {
                encoder.reset();
                let status = encoder.compress(plain, compressed, FlushCompress::Finish);
                matches!(status, Ok(Status::StreamEnd)).then(|| encoder.total_out() as usize)
            }),
            // The encoder's default level is `ZSTD_LEVEL`.
            Self::Zstd => {
                ZSTD_ENCODER.with_borrow_mut(|encoder| encoder.compress_to_buffer(plain, compressed).ok())
            }
        }
    }

    /// Decompresses into `plain`. Fails unless the data fills `plain` exactly, so that no frame can expand beyond the
    /// length in its header.
    pub(super) fn decompress(self, compressed: &[u8], plain: &mut [u8]) -> io::Result<()> {
        let length = match self {
            Self::Zlib => ZLIB_DECODER.with_borrow_mut(|decoder| {
                decoder.reset(true);
                let status = decoder.decompress(compressed, plain, FlushDecompress::Finish);
                matches!(status, Ok(Status::StreamEnd)).then(|| decoder.total_out() as usize)
            }),
            Self::Zstd => {
                ZSTD_DECODER.with_borrow_mut(|decoder| decoder.decompress_to_buffer(compressed, plain).ok())
            }
        };

        if length == Some(plain.len()) {
            return Ok(());
        }
        let message =
            format!("a compressed packet is damaged, or does not have the announced {} bytes", plain.len());
        Err(io::Error::new(io::ErrorKind::InvalidData, message))
    }
}
