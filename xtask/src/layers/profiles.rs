//! Checks that the `dist` profile fully optimizes every crate for which `release`, its parent
//! profile, has an override.

/// Reports each crate of `[profile.release.package]` that `dist` does not set to level 3.
pub(super) fn check(manifest: &str) -> Vec<String> {
    let dist = settings(manifest, "[profile.dist.package]");
    let mut errors = Vec::new();
    for setting in settings(manifest, "[profile.release.package]") {
        let name = setting.split(['.', '=']).next().unwrap_or_default();
        if !dist.contains(&format!("{name}.opt-level=3")) {
            errors
                .push(format!("Cargo.toml: add `{name}.opt-level = 3` to [profile.dist.package]"));
        }
    }
    errors
}

/// Returns the lines of a table, without comments and spaces.
fn settings(manifest: &str, header: &str) -> Vec<String> {
    manifest
        .lines()
        .map(|line| line.split('#').next().unwrap_or_default().replace(' ', ""))
        .skip_while(|line| line.as_str() != header)
        .skip(1)
        .take_while(|line| !line.starts_with('['))
        .filter(|line| !line.is_empty())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_crates_not_optimized_in_dist() {
        let manifest = "
            [profile.release.package]
            # Cold crates.
            restored.opt-level = 0
            lower.opt-level = 0
            missing.opt-level = 0

            [profile.dist.package]
            restored.opt-level = 3 # A comment.
            lower.opt-level = 2
        ";
        let errors = check(manifest);
        assert_eq!(errors.len(), 2, "{errors:?}");
        assert!(errors[0].contains("`lower.") && errors[1].contains("`missing."), "{errors:?}");
    }
}
