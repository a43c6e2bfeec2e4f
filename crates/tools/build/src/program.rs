//! The fingerprint of what a build made.
//!
//! It is part of a job's version, and so of a stored format: another one for the same bytes would restart
//! every service that is built, and run every such task again.

use std::io::{self, Read};
use std::path::Path;

use synod_base::Digest;

/// Adds a program or script.
pub(crate) fn digest(path: &Path, mut content: impl Read, digest: &mut Digest) -> io::Result<()> {
    const BLOCK: usize = 1 << 20;
    digest.add(path.as_os_str().as_encoded_bytes());
    let mut block = vec![0; BLOCK + 8];
    for number in 0_u64.. {
        // The number keeps equal blocks in different places apart, since a digest has no order.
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

    /// As release 50ea954 gave them.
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
