//! Fingerprints a build's output.
//!
//! The fingerprint is part of a job's stored version. Changing the algorithm would restart every
//! built service and rerun every built task.

use std::io::{self, Read};
use std::path::Path;

use synod_base::Digest;

/// Adds a program or script to `digest`.
pub(crate) fn digest(path: &Path, mut content: impl Read, digest: &mut Digest) -> io::Result<()> {
    const BLOCK: usize = 1 << 20;
    digest.add(path.as_os_str().as_encoded_bytes());
    let mut block = vec![0; BLOCK + 8];
    for number in 0_u64.. {
        // A digest is order-independent, so prefix each block with its number.
        block[..8].copy_from_slice(&number.to_le_bytes());
        let mut filled = 8;
        while filled < block.len() {
            match content.read(&mut block[filled..])? {
                0 => break,
                read => filled += read,
            }
        }
        digest.add(&block[..filled]);
        if filled < block.len() {
            return Ok(());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values come from release 50ea954.
    #[test]
    fn fingerprints_match_first_release() {
        let check = |content: &[u8], expected: &str| {
            let mut found = Digest::default();
            digest(Path::new("/srv/app/program"), content, &mut found).expect("it reads");
            assert_eq!(found.to_string(), expected, "{} bytes", content.len());
        };
        check(b"", "ce3a80b11121bc919d7cc781e6635b0b");
        check(b"#!/bin/sh\n", "ca8960265e06094a8aedf6531f664f65");
        check(&vec![7; 1 << 20], "e2234cc8a9d464c29877f4d753c3ce65");
        check(&vec![7; (1 << 20) + 1], "7a4760f5d36bfea07b51aea7fcf9c8d2");
    }
}
