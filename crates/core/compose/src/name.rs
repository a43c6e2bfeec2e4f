//! Converts Compose's names to a manifest's, which are DNS labels.

/// Leaves room for a suffix within the 40 characters of a name.
const NAME_LEN_MAX: usize = 32;

/// Converts `text` to a valid manifest name. A hash stands in for letters outside ASCII.
pub fn dns_label(text: &str) -> String {
    let ascii = text.replace(|c: char| !c.is_ascii() && c.is_alphanumeric(), "");
    let words = ascii.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let mut name = words.collect::<Vec<_>>().join("-").to_ascii_lowercase();
    if !name.starts_with(|first: char| first.is_ascii_lowercase()) {
        name.insert_str(0, "app-");
    }
    name.truncate(NAME_LEN_MAX);
    if ascii == text { name.trim_end_matches('-').to_owned() } else { with_hash(&name, text) }
}

/// Like [`dns_label`], but differs from the labels of `others`. The result does not depend on their
/// order, because a volume's name selects its data.
pub(crate) fn unique_label<'a>(text: &str, mut others: impl Iterator<Item = &'a str>) -> String {
    let label = dns_label(text);
    let is_taken = label != text && others.any(|other| other != text && dns_label(other) == label);
    if is_taken || text.len() > NAME_LEN_MAX { with_hash(&label, text) } else { label }
}

/// Ends `label` with 24 bits of the FNV-1a hash of `text`.
fn with_hash(label: &str, text: &str) -> String {
    let step = |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    let hash = text.bytes().fold(0x811c_9dc5, step) & 0x00ff_ffff;
    format!("{}-{hash:06x}", label[..label.len().min(NAME_LEN_MAX - 7)].trim_end_matches('-'))
}
