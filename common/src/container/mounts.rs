//! The mounts of a container, from Linux's list. Device numbers would not do: with some storage
//! drivers, a volume is on the same device as the container's root.

use std::path::{Path, PathBuf};

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Mount {
    pub point: PathBuf,
    pub is_in_memory: bool,
    pub is_read_only: bool,
}

/// All but the root, in the order in which they were mounted.
#[derive(Debug, Default)]
pub(super) struct Mounts(Vec<Mount>);

impl Mounts {
    pub(super) fn read() -> std::io::Result<Self> {
        Ok(Self::parse(&String::from_utf8_lossy(&std::fs::read("/proc/self/mountinfo")?)))
    }

    /// `text` has the format of `proc_pid_mountinfo(5)`.
    pub(super) fn parse(text: &str) -> Self {
        let mounts = text.lines().filter_map(|line| {
            let (of_mount, of_file_system) = line.split_once(" - ")?;
            let mut fields = of_mount.split(' ').skip(4);
            let (point, options) = (fields.next()?, fields.next()?);
            Some(Mount {
                point: unescaped(point).into(),
                is_in_memory: matches!(of_file_system.split(' ').next()?, "tmpfs" | "ramfs"),
                is_read_only: options.split(',').any(|option| option == "ro"),
            })
        });
        Self(mounts.filter(|mount| mount.point != Path::new("/")).collect())
    }

    /// The mount that has this directory, or would have it once it is created.
    pub(super) fn holding(&self, dir: &Path) -> Option<&Mount> {
        let existing = existing_part(dir);
        let existing = existing.canonicalize().unwrap_or(existing);
        let above = self.0.iter().filter(|mount| existing.starts_with(&mount.point));
        // Of two at the same point, this is the later one, which hides the other.
        above.max_by_key(|mount| mount.point.as_os_str().len())
    }
}

/// The directory itself, or the nearest one above it that exists.
pub(super) fn existing_part(dir: &Path) -> PathBuf {
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    dir.ancestors().find(|path| path.exists()).unwrap_or(&dir).to_owned()
}

fn unescaped(field: &str) -> String {
    let escapes = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
    escapes.iter().fold(field.to_owned(), |text, (escape, plain)| text.replace(escape, plain))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_on_the_nearest_and_latest_mount_above_it() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path().canonicalize().unwrap();
        std::fs::create_dir_all(root.join("a b/inner")).unwrap();
        std::fs::create_dir(root.join("a bc")).unwrap();
        std::os::unix::fs::symlink("a b", root.join("link")).unwrap();
        let top = root.display();
        let mounts = Mounts::parse(&format!(
            "1 0 0:1 / / rw - overlay overlay rw\n\
             2 1 8:1 /x {top}/a\\040b ro,relatime shared:1 - ext4 /dev/sda rw\n\
             3 2 8:1 /y {top}/a\\040b/inner rw - ext4 /dev/sda rw\n\
             4 3 0:2 / {top}/a\\040b/inner rw - tmpfs tmpfs rw\n"
        ));
        let found = |path: &str| {
            let mount = mounts.holding(&root.join(path))?;
            Some((mount.is_read_only, mount.is_in_memory))
        };
        assert_eq!(found("a b/not/yet"), Some((true, false)));
        assert_eq!(found("link/inner/data"), Some((false, true)));
        assert_eq!(found("a bc"), None);
    }
}
