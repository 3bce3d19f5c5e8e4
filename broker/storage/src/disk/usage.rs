//! How full the volume of a log directory is.

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VolumeUsage {
    pub total_bytes: u64,
    /// What records can take. That excludes the blocks reserved for root, and includes those that
    /// XFS has allocated ahead of growing segments.
    pub free_bytes: u64,
    /// `None` on file systems without a limit.
    pub inodes: Option<Inodes>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Inodes {
    /// Never 0.
    pub total: u64,
    pub free: u64,
}

impl Inodes {
    pub fn used_percent(self) -> u64 {
        let percent = u128::from(self.total - self.free) * 100 / u128::from(self.total);
        u64::try_from(percent).unwrap_or(100)
    }
}

impl VolumeUsage {
    /// The same share of the volume's bytes as `count` is of its inodes.
    pub fn inodes_as_bytes(self, count: u64) -> Option<u64> {
        let bytes = u128::from(self.total_bytes) * u128::from(count);
        u64::try_from(bytes / u128::from(self.inodes?.total)).ok()
    }

    /// The free bytes of a volume that is as full as the inodes are.
    pub fn free_inodes_as_bytes(self) -> Option<u64> {
        self.inodes_as_bytes(self.inodes?.free)
    }

    /// The free bytes, or less if the inodes are scarcer.
    pub fn scarcest_free_bytes(self) -> u64 {
        self.free_bytes.min(self.free_inodes_as_bytes().unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_is_as_full_as_the_scarcer_of_bytes_and_inodes() {
        let free = |inodes| {
            VolumeUsage { total_bytes: 1000, free_bytes: 600, inodes }.scarcest_free_bytes()
        };
        let of_fifty = |free| Some(Inodes { total: 50, free });
        assert_eq!([free(None), free(of_fifty(45)), free(of_fifty(5))], [600, 600, 100]);
    }
}
