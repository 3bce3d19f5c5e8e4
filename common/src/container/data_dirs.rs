//! Keeps a container's data on its volume. Data outside of a volume is lost with the container, so
//! a server uses a volume that is mounted for its data, or refuses to start.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::process::{getegid, geteuid};
use tracing::{info, warn};

use super::mounts::{Mount, Mounts, existing_part};
use super::{ServerKind, is_inside};

/// The log directories of Confluent's, Bitnami's and Apache's images, and one in our own working
/// directory.
pub const BROKER_DIRS: [&str; 5] = [
    "/var/lib/kafka/data",
    "/bitnami/kafka/data",
    "/tmp/kraft-combined-logs",
    "/tmp/kafka-logs",
    "/var/lib/ottla/data",
];

/// The two directories of a ZooKeeper server.
#[derive(Clone, Copy, Debug)]
pub struct ZooKeeperDirs<'a> {
    pub data_dir: &'a str,
    pub data_log_dir: &'a str,
}

/// Those of ZooKeeper's own, Confluent's and Bitnami's images, and in our working directory.
pub const COORDINATOR_DIRS: [ZooKeeperDirs<'static>; 4] = [
    ZooKeeperDirs { data_dir: "/data", data_log_dir: "/datalog" },
    ZooKeeperDirs { data_dir: "/var/lib/zookeeper/data", data_log_dir: "/var/lib/zookeeper/log" },
    ZooKeeperDirs { data_dir: "/bitnami/zookeeper/data", data_log_dir: "/bitnami/zookeeper/data" },
    ZooKeeperDirs { data_dir: "/var/lib/ottla/data", data_log_dir: "/var/lib/ottla/data" },
];

/// A mount at this point is for scratch files, and several containers may share it.
const SCRATCH: &str = "/tmp";

/// A read-only mount at these points may be meant for anything.
const GENERAL_PURPOSE: [&str; 2] = ["/data", "/var/lib/ottla"];

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct VolumeError(String);

/// Why a directory is a candidate for the data, the strongest reason first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    EarlierData,
    /// It may have data of an earlier start.
    UnreadableVolume,
    Volume,
    UnwritableVolume,
    Memory,
    None,
}

/// The index of the directory that should get the data. Among equals, the first wins.
pub fn choose(server: ServerKind, candidates: &[PathBuf]) -> usize {
    choose_among(&Mounts::read().unwrap_or_default(), server, candidates)
}

fn choose_among(mounts: &Mounts, server: ServerKind, candidates: &[PathBuf]) -> usize {
    let claims = candidates.iter().map(|dir| claim(mounts, server, dir));
    claims.zip(0..).min().map_or(0, |(_, index)| index)
}

fn claim(mounts: &Mounts, server: ServerKind, dir: &Path) -> Claim {
    match (has_data(server, dir), mounts.holding(dir)) {
        // A coordinator's candidate is in there only if the user has named it.
        (_, Some(mount)) if server == ServerKind::Broker && mount.point == Path::new(SCRATCH) => {
            Claim::None
        }
        (Ok(true), _) => Claim::EarlierData,
        (_, None) => Claim::None,
        (_, Some(mount)) if mount.is_in_memory => Claim::Memory,
        (_, Some(mount))
            if mount.is_read_only && GENERAL_PURPOSE.map(Path::new).contains(&&*mount.point) =>
        {
            Claim::None
        }
        (Err(_), Some(_)) => Claim::UnreadableVolume,
        (_, Some(mount)) if mount.is_read_only || obstacle(dir).is_some() => {
            Claim::UnwritableVolume
        }
        (_, Some(_)) => Claim::Volume,
    }
}

fn has_data(server: ServerKind, dir: &Path) -> std::io::Result<bool> {
    match server {
        ServerKind::Broker => dir.join("meta.properties").try_exists(),
        ServerKind::Coordinator => match dir.read_dir() {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            entries => Ok(entries?.next().is_some()),
        },
    }
}

/// In the image, fails if the server cannot write its data, or would leave a volume unused.
/// `setting` is what the user must change to move `dirs`. `also_usual` is a further directory at
/// which a user may expect the data.
pub fn check(
    server: ServerKind,
    dirs: &[PathBuf],
    setting: &str,
    also_usual: Option<&Path>,
) -> Result<(), VolumeError> {
    if !is_inside() {
        return Ok(());
    }
    let mut usual: Vec<&Path> = match server {
        ServerKind::Broker => BROKER_DIRS.map(Path::new).into(),
        ServerKind::Coordinator => {
            let pairs = COORDINATOR_DIRS.iter();
            pairs.flat_map(|pair| [pair.data_log_dir, pair.data_dir]).map(Path::new).collect()
        }
    };
    usual.extend(also_usual);
    let mounts = Mounts::read().unwrap_or_default();
    if let Some(UnusedVolume { mount, usual_dir, instead }) =
        unused_volume(&mounts, server, dirs, &usual)
    {
        return Err(VolumeError(format!(
            "the {} would leave the volume at {} unused, and its data in {} would be lost with the \
             container; set {setting} to {}, or remove that mount",
            server.name(),
            mount.point.display(),
            instead.display(),
            usual_dir.display(),
        )));
    }
    // A broker with several disks starts without one that has failed.
    let refusals: Option<Vec<_>> = dirs.iter().map(|dir| refuse_unwritable(dir).err()).collect();
    refusals.into_iter().flatten().next().map_or(Ok(()), Err)
}

struct UnusedVolume<'a> {
    mount: &'a Mount,
    usual_dir: &'a Path,
    /// The directory without a volume that would get the data.
    instead: &'a Path,
}

fn unused_volume<'a>(
    mounts: &'a Mounts,
    server: ServerKind,
    dirs: &'a [PathBuf],
    usual: &[&'a Path],
) -> Option<UnusedVolume<'a>> {
    let mut new = dirs.iter().filter(|dir| !has_data(server, dir).unwrap_or(false));
    let instead = new.find(|dir| mounts.holding(dir).is_none_or(|mount| mount.is_in_memory))?;
    usual.iter().find_map(|usual_dir| {
        let mount = mounts.holding(usual_dir)?;
        let is_for_data =
            !mount.is_in_memory && !mount.is_read_only && mount.point != Path::new(SCRATCH);
        let is_unused = dirs.iter().all(|dir| mounts.holding(dir) != Some(mount));
        (is_for_data && is_unused).then_some(UnusedVolume { mount, usual_dir, instead })
    })
}

/// The file or directory that keeps this user from writing to `dir`.
fn obstacle(dir: &Path) -> Option<(PathBuf, Errno)> {
    // The lock shows whether another user has written the files of a directory that anyone may use.
    let needed = [
        (existing_part(dir), Access::WRITE_OK | Access::EXEC_OK),
        (dir.join(".lock"), Access::WRITE_OK),
    ];
    needed.into_iter().find_map(|(path, rights)| match access(&path, rights) {
        Err(errno @ (Errno::ACCESS | Errno::ROFS)) => Some((path, errno)),
        _ => None,
    })
}

/// The error names the container's user and the remedy.
pub fn refuse_unwritable(dir: &Path) -> Result<(), VolumeError> {
    let Some((path, errno)) = obstacle(dir) else { return Ok(()) };
    let (user, group) = (geteuid().as_raw(), getegid().as_raw());
    let owner = path.metadata().map(|found| found.uid()).ok();
    let mounts = Mounts::read().unwrap_or_default();
    let mount = mounts.holding(dir);
    let cause = match owner {
        _ if errno == Errno::ROFS || mount.is_some_and(|mount| mount.is_read_only) => {
            "it is on a read-only file system".to_owned()
        }
        Some(owner) if owner != user => format!("{} belongs to user {owner}", path.display()),
        _ => format!("the permissions of {} forbid it", path.display()),
    };
    let remedy = match mount.map(|mount| (mount, mount.point.display())) {
        None => "mount a volume there that this user can write".to_owned(),
        Some((mount, point)) if mount.is_read_only || errno == Errno::ROFS => {
            format!("make the mount at {point} writable")
        }
        Some((mount, point)) if mount.is_in_memory => {
            format!("give the tmpfs at {point} the option uid={user}")
        }
        Some((_, point)) => match owner {
            Some(owner) if owner == user => {
                format!("let this user write to the volume at {point} (chmod, or SELinux's label)")
            }
            Some(owner) if owner != 0 => format!(
                "run the container as that user (--user {owner}, or \"user:\" in Compose), or \
                 give the volume at {point} to user {user} (chown -R)"
            ),
            _ => format!(
                "give the volume at {point} to user {user} (chown -R, or fsGroup in Kubernetes)"
            ),
        },
    };
    let dir = dir.display();
    Err(VolumeError(format!(
        "this container runs as user {user}:{group}, and cannot write to {dir}: {cause}; {remedy}"
    )))
}

/// In the image, logs where the data is, with a warning if it does not outlive the container.
pub fn log(server: ServerKind, dirs: &[PathBuf]) {
    if !is_inside() {
        return;
    }
    let mounts = Mounts::read();
    for dir in dirs {
        let place = format!("the {}'s data is in {}", server.name(), dir.display());
        match mounts.as_ref().map(|mounts| mounts.holding(dir)) {
            Err(error) => warn!("{place}; cannot tell whether a volume holds it: {error}"),
            Ok(None) => warn!(
                "{place}, which no volume holds: it is lost when the container is removed. To \
                 keep data, start a new container with a volume there"
            ),
            Ok(Some(mount)) if mount.is_in_memory => {
                warn!("{place}, on a tmpfs: it is lost when the container stops");
            }
            Ok(Some(mount)) => info!("{place}, on the volume at {}", mount.point.display()),
        }
        if let Err(error) = refuse_unwritable(dir) {
            warn!("{error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A directory for each letter, with a mount above it: none (-), a volume (v), a
    /// read-only volume (r) or a tmpfs (t).
    fn layout(letters: &str) -> (tempfile::TempDir, Vec<PathBuf>, Mounts) {
        let root = tempfile::tempdir().unwrap();
        let (mut dirs, mut text) = (Vec::new(), String::new());
        for (number, letter) in letters.chars().enumerate() {
            let point = root.path().canonicalize().unwrap().join(number.to_string());
            std::fs::create_dir(&point).unwrap();
            let options = if letter == 'r' { "ro" } else { "rw" };
            let kind = if letter == 't' { "tmpfs" } else { "ext4" };
            if letter != '-' {
                text += &format!("1 0 0:1 / {} {options} - {kind} source rw\n", point.display());
            }
            dirs.push(point.join("data"));
        }
        (root, dirs, Mounts::parse(&text))
    }

    fn fill(dir: &Path) {
        std::fs::create_dir(dir).unwrap();
        std::fs::write(dir.join("meta.properties"), "").unwrap();
    }

    #[test]
    fn a_volume_is_chosen_even_if_it_cannot_be_written() {
        for (letters, expected) in
            [("---", 0), ("--v", 2), ("-vv", 1), ("-r-", 1), ("r-v", 2), ("tr-", 1), ("-t-", 1)]
        {
            let (_root, dirs, mounts) = layout(letters);
            assert_eq!(choose_among(&mounts, ServerKind::Broker, &dirs), expected, "{letters}");
        }
    }

    #[test]
    fn data_of_an_earlier_start_wins_over_a_volume() {
        let (_root, dirs, mounts) = layout("v--");
        fill(&dirs[2]);
        for server in [ServerKind::Broker, ServerKind::Coordinator] {
            assert_eq!(choose_among(&mounts, server, &dirs), 2);
            assert!(unused_volume(&mounts, server, &dirs[2..], &[&dirs[0]]).is_none());
        }
    }

    #[test]
    fn a_mount_at_tmp_is_not_chosen() {
        let mounts = Mounts::parse("1 0 0:1 / /tmp rw - ext4 source rw\n");
        let dirs = ["/no-such-directory", "/tmp/no-such-directory"].map(PathBuf::from);
        assert_eq!(choose_among(&mounts, ServerKind::Broker, &dirs), 0);
    }

    #[test]
    fn a_configured_directory_is_refused_only_if_it_leaves_a_volume_unused() {
        for (letters, is_refused) in
            [("-v", true), ("--", false), ("-t", false), ("-r", false), ("vv", false), ("tv", true)]
        {
            let (_root, dirs, mounts) = layout(letters);
            let checked = unused_volume(&mounts, ServerKind::Broker, &dirs[..1], &[&dirs[1]]);
            assert_eq!(checked.is_some(), is_refused, "{letters}");
        }
    }
}
