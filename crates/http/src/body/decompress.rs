//! Decompresses bodies.
//!
//! Invariant: the output is not larger than a body may be, and memory is reserved for it before it
//! is written. The decompressor itself is bounded as well: its memory by [`WINDOW_BYTES_MAX`], and
//! its time by the sizes of input and output, which are both limited to the size of a body.

use std::io::{self, Read};

use flate2::bufread::MultiGzDecoder;

use super::media::Packing;
use super::memory_budget::BodyPermit;
use crate::error::Problem;

/// Maximum memory that a zstd frame may require, in bytes. RFC 9659 sets this limit for the content
/// coding.
const WINDOW_BYTES_MAX: u64 = 8 << 20;

/// Initial size of the output buffer, in bytes. It doubles whenever it is full.
const FIRST_BYTES: usize = 64 * 1024;

/// Decompresses `body` to at most `bytes_max` bytes. This takes a few milliseconds of CPU time per
/// MiB.
pub(crate) fn unpack(
    packing: Packing,
    body: &[u8],
    bytes_max: usize,
    permit: &mut BodyPermit,
) -> Result<Vec<u8>, Problem> {
    let unpacked = match packing {
        Packing::Gzip => read(MultiGzDecoder::new(body), bytes_max, permit),
        Packing::Zstd => zstd_decoder(body)
            .map_err(UnpackError::Body)
            .and_then(|decoder| read(decoder, bytes_max, permit)),
    };
    unpacked.map_err(|error| match error {
        UnpackError::TooLarge => Problem::body_too_large(bytes_max),
        UnpackError::NoRoom => Problem::bodies_in_flight(),
        UnpackError::Body(error) => Problem::unreadable_body(format!(
            "The body cannot be decompressed as {}: {error}. {}",
            packing.name(),
            match packing {
                Packing::Gzip => "Compress it again, or send it uncompressed.",
                Packing::Zstd =>
                    "Compress it again with a window of at most 8 MiB, or send it uncompressed.",
            }
        )),
    })
}

fn zstd_decoder(body: &[u8]) -> io::Result<impl Read> {
    let mut decoder = zstd::Decoder::with_buffer(body)?;
    decoder.window_log_max(WINDOW_BYTES_MAX.ilog2())?;
    Ok(decoder)
}

enum UnpackError {
    TooLarge,
    NoRoom,
    Body(io::Error),
}

fn read(
    mut from: impl Read,
    bytes_max: usize,
    permit: &mut BodyPermit,
) -> Result<Vec<u8>, UnpackError> {
    let mut bytes = Vec::new();
    let mut filled = 0;
    loop {
        if filled > bytes_max {
            return Err(UnpackError::TooLarge);
        }
        if filled == bytes.len() {
            // The buffer may hold one byte more than allowed, to detect that the limit is exceeded.
            let next = (2 * filled).max(FIRST_BYTES).min(bytes_max + 1);
            if !permit.take(next - filled) {
                return Err(UnpackError::NoRoom);
            }
            bytes.reserve_exact(next - filled);
            bytes.resize(next, 0);
        }
        match from.read(&mut bytes[filled..]) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(UnpackError::Body(error)),
        }
    }
    bytes.truncate(filled);
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use axum::body::Body;
    use axum::http::StatusCode;
    use axum::response::IntoResponse;
    use bytes::Bytes;
    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;
    use crate::body::{Bodies, BodyLimits};

    const BYTES_MAX: usize = 1 << 20;

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut gzip = GzEncoder::new(Vec::new(), Compression::default());
        gzip.write_all(bytes).expect("packed");
        gzip.finish().expect("packed")
    }

    fn zstd(bytes: &[u8]) -> Vec<u8> {
        let mut zstd = zstd::Encoder::new(Vec::new(), 3).expect("an encoder");
        zstd.include_checksum(true).expect("set");
        zstd.write_all(bytes).expect("packed");
        zstd.finish().expect("packed")
    }

    /// Returns the permit of a body of `bytes` bytes, where all bodies share `bytes_max` bytes.
    async fn permit(bytes: usize, bytes_max: usize) -> BodyPermit {
        let limits = BodyLimits {
            body_bytes_max: bytes_max,
            bodies_bytes_max: bytes_max,
            body_timeout: std::time::Duration::from_secs(30),
        };
        let body = Body::from(Bytes::from(vec![0; bytes]));
        let received = Bodies::new(limits).receive(Default::default(), body).await;
        received.map(|(_, permit)| permit).expect("received")
    }

    async fn unpacked(packing: Packing, packed: &[u8]) -> Result<Vec<u8>, StatusCode> {
        let mut held = permit(packed.len().max(1), 1 << 24).await;
        unpack(packing, packed, BYTES_MAX, &mut held)
            .map_err(|problem| problem.into_response().status())
    }

    #[tokio::test]
    async fn compressed_bodies_round_trip() {
        for length in [0, 1, FIRST_BYTES, FIRST_BYTES + 1, 300_000, BYTES_MAX] {
            let bytes: Vec<u8> = (0..length).map(|at| ((at * at) >> 7) as u8).collect();
            let gzip_of = unpacked(Packing::Gzip, &gzip(&bytes)).await;
            assert!(gzip_of == Ok(bytes.clone()), "{length}");
            let zstd_of = unpacked(Packing::Zstd, &zstd(&bytes)).await;
            assert!(zstd_of == Ok(bytes), "{length}");
        }
        // Concatenated members, as from `cat a.gz b.gz`.
        let parts = [gzip(b"one "), gzip(b"two")].concat();
        assert_eq!(
            unpacked(Packing::Gzip, &parts).await,
            Ok(b"one two".to_vec())
        );
        let parts = [zstd(b"one "), zstd(b"two")].concat();
        assert_eq!(
            unpacked(Packing::Zstd, &parts).await,
            Ok(b"one two".to_vec())
        );
    }

    #[tokio::test]
    async fn decompression_stops_at_the_body_limit() {
        let large = vec![b' '; 8 * BYTES_MAX];
        for (packing, packed) in [(Packing::Gzip, gzip(&large)), (Packing::Zstd, zstd(&large))] {
            assert!(packed.len() < BYTES_MAX);
            let refused = unpacked(packing, &packed).await;
            assert_eq!(refused, Err(StatusCode::PAYLOAD_TOO_LARGE), "{packing:?}");
        }
        for (packing, packed) in [
            (Packing::Gzip, gzip(&large[..=BYTES_MAX])),
            (Packing::Zstd, zstd(&large[..=BYTES_MAX])),
        ] {
            let refused = unpacked(packing, &packed).await;
            assert_eq!(
                refused,
                Err(StatusCode::PAYLOAD_TOO_LARGE),
                "one byte too many"
            );
        }
        // A frame that requires a window of 128 MiB for a single byte.
        let mut wide = zstd::Encoder::new(Vec::new(), 3).expect("an encoder");
        wide.window_log(27).expect("set");
        wide.write_all(b"x").expect("packed");
        let wide = wide.finish().expect("packed");
        assert_eq!(
            unpacked(Packing::Zstd, &wide).await,
            Err(StatusCode::BAD_REQUEST)
        );
    }

    #[tokio::test]
    async fn a_body_that_does_not_match_its_encoding_is_refused() {
        let gzip = gzip(b"[1, 2, 3]");
        let zstd = zstd(b"[1, 2, 3]");
        for (packing, packed, other) in
            [(Packing::Gzip, &gzip, &zstd), (Packing::Zstd, &zstd, &gzip)]
        {
            let mut damaged = packed.clone();
            let last = damaged.len() - 5;
            damaged[last] ^= 1;
            for bad in [
                &packed[..packed.len() - 1],
                &packed[..3],
                other,
                b"[1, 2, 3]",
                &[&packed[..], b"more"].concat(),
            ] {
                let refused = unpacked(packing, bad).await;
                assert_eq!(refused, Err(StatusCode::BAD_REQUEST), "{packing:?} {bad:?}");
            }
            let refused = unpacked(packing, &damaged).await;
            assert_eq!(
                refused,
                Err(StatusCode::BAD_REQUEST),
                "{packing:?}, damaged"
            );
        }
        // Otherwise a compressor that failed before its first byte would look like a post without
        // items.
        for packing in [Packing::Gzip, Packing::Zstd] {
            let refused = unpacked(packing, b"").await;
            assert_eq!(refused, Err(StatusCode::BAD_REQUEST), "{packing:?}, empty");
        }
        // A frame without a checksum, whose sixth byte is the size of its content.
        let mut frame = zstd::bulk::compress(b"[1, 2, 3]", 3).expect("packed");
        assert_eq!(
            unpacked(Packing::Zstd, &frame).await,
            Ok(b"[1, 2, 3]".to_vec())
        );
        let mut later = frame.clone();
        later[4] |= 1 << 3;
        // A frame that declares a content size of 0, but has a block that repeats a byte 27 times.
        let empty = b"\x28\xb5\x2f\xfd\x80\0\0\0\0\0\xdb\0\0\0".to_vec();
        frame[5] += 1;
        for bad in [frame, empty, later] {
            let refused = unpacked(Packing::Zstd, &bad).await;
            assert_eq!(refused, Err(StatusCode::BAD_REQUEST), "{bad:?}");
        }
    }

    #[tokio::test]
    async fn compressed_and_decompressed_bytes_both_use_the_budget() {
        let packed = gzip(&vec![b' '; 500_000]);
        let mut enough = permit(packed.len(), packed.len() + 600_000).await;
        assert!(unpack(Packing::Gzip, &packed, BYTES_MAX, &mut enough).is_ok());
        let mut little = permit(packed.len(), packed.len() + 100_000).await;
        let refused = unpack(Packing::Gzip, &packed, BYTES_MAX, &mut little);
        let status = refused.map_err(|problem| problem.into_response().status());
        assert_eq!(status, Err(StatusCode::SERVICE_UNAVAILABLE));
    }
}
