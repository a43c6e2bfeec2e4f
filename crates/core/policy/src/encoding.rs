//! Decides which clients and media types get compressed responses.

/// Returns whether an `Accept-Encoding` value permits gzip (RFC 9110 §12.5.3).
#[must_use]
pub fn accepts_gzip(accept_encoding: &str) -> bool {
    let is_accepted = |coding: &str| {
        accept_encoding.split(',').find_map(|entry| {
            let (name, weight) = entry.split_once(';').unwrap_or((entry, "q=1"));
            let is_positive = weight.bytes().any(|byte| matches!(byte, b'1'..=b'9'));
            name.trim().eq_ignore_ascii_case(coding).then_some(is_positive)
        })
    };
    is_accepted("gzip").or_else(|| is_accepted("*")).unwrap_or(false)
}

/// Returns whether a `Content-Type` is worth compressing. Event streams are not, because each idle
/// stream would keep a compressor's memory.
#[must_use]
pub fn is_compressible(content_type: &str) -> bool {
    let media_type = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    match media_type.split_once('/').unwrap_or_default() {
        ("text", subtype) => subtype != "event-stream",
        ("application", "javascript" | "json" | "wasm" | "x-ndjson" | "xml") => true,
        (_, subtype) if subtype.starts_with("grpc") || subtype.starts_with("connect+") => false,
        (_, subtype) => subtype.ends_with("+json") || subtype.ends_with("+xml"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_accept_encoding() {
        for value in ["gzip", "br, GZIP", "gzip ; q=0.001", "*", "*;q=0, gzip"] {
            assert!(accepts_gzip(value), "{value}");
        }
        for value in ["", "br", "gzipped", "gzip;q=0", "*, gzip;q=0.000", "*;q=0"] {
            assert!(!accepts_gzip(value), "{value}");
        }
    }

    #[test]
    fn compresses_text_types() {
        for value in ["Text/HTML; charset=utf-8", "application/problem+json", "image/svg+xml"] {
            assert!(is_compressible(value), "{value}");
        }
        for value in ["", "image/png", "text/event-stream", "application/grpc+json"] {
            assert!(!is_compressible(value), "{value}");
        }
    }
}
