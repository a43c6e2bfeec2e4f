//! Combines an image's command, environment and user with a service's, as Docker does.

use std::collections::BTreeMap;

const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Returns the program and its arguments, from the image's and the service's pair of entry point
/// and command. A service's entry point also clears the image's command.
#[must_use]
pub fn command(
    image: (&[String], &[String]),
    service: (Option<&[String]>, &[String]),
) -> Vec<String> {
    let (entrypoint, command) = match service {
        (None, []) => image,
        (entrypoint, command) => (entrypoint.unwrap_or(image.0), command),
    };
    if entrypoint == [""] { command.to_vec() } else { [entrypoint, command].concat() }
}

/// Returns `NAME=value` entries. The service overrides the image, which overrides the defaults.
#[must_use]
pub fn environment(
    image: &[String],
    service: &BTreeMap<String, String>,
    user: &ImageUser,
    hostname: &str,
) -> Vec<String> {
    let mut variables =
        BTreeMap::from([("PATH", DEFAULT_PATH), ("HOME", &user.home), ("HOSTNAME", hostname)]);
    variables.extend(image.iter().filter_map(|entry| entry.split_once('=')));
    variables.extend(service.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    variables.iter().map(|(name, value)| format!("{name}={value}")).collect()
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageUser {
    pub uid: u32,
    pub gid: u32,
    /// Includes `gid`, so that a setgid program cannot drop that group.
    pub groups: Vec<u32>,
    pub home: String,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the image's {file} has no entry {name:?}; set `user` to a name in it, or to a number")]
pub struct UnknownUserError {
    file: &'static str,
    name: String,
}

impl ImageUser {
    /// Looks up `user[:group]` in the image's `/etc/passwd` and `/etc/group`. An empty user is root.
    ///
    /// # Errors
    /// Fails if a name has no entry. A number needs none.
    pub fn resolve(text: &str, passwd: &str, groups: &str) -> Result<Self, UnknownUserError> {
        let (user, group) = text.split_once(':').unwrap_or((text, ""));
        let (uid, entry) = find("/etc/passwd", passwd, if user.is_empty() { "0" } else { user })?;
        let home = entry.get(5).filter(|home| !home.is_empty()).unwrap_or(&"/").to_string();
        if !group.is_empty() {
            let (gid, _) = find("/etc/group", groups, group)?;
            return Ok(Self { uid, gid, groups: vec![gid], home });
        }
        let gid = entry.get(3).and_then(|gid| gid.parse().ok()).unwrap_or(0);
        let has_user = |members: &&str| members.split(',').any(|it| entry.first() == Some(&it));
        let others =
            entries(groups).filter(|(id, it)| *id != gid && it.get(3).is_some_and(has_user));
        let groups = [gid].into_iter().chain(others.map(|(id, _)| id)).collect();
        Ok(Self { uid, gid, groups, home })
    }
}

/// Returns the id and the fields of each valid line.
fn entries(text: &str) -> impl Iterator<Item = (u32, Vec<&str>)> {
    let lines = text.lines().map(|line| Vec::from_iter(line.trim().split(':')));
    lines.filter_map(|fields| Some((parse_id(fields.get(2)?)?, fields)))
}

/// Rejects the ids that a runtime could read as negative. -1 would leave the process root.
fn parse_id(text: &str) -> Option<u32> {
    text.parse::<i32>().ok()?.try_into().ok()
}

fn find<'a>(
    file: &'static str,
    text: &'a str,
    name: &str,
) -> Result<(u32, Vec<&'a str>), UnknownUserError> {
    let found = match parse_id(name) {
        Some(number) => entries(text).find(|(id, _)| *id == number).or(Some((number, Vec::new()))),
        None => entries(text).find(|(_, fields)| fields[0] == name),
    };
    found.ok_or_else(|| UnknownUserError { file, name: name.to_owned() })
}
