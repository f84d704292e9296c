//! A real file system that a test can freeze, or cut off from its power.

use raftline_wait::eventually;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

/// A loop-mounted ext4 image that is unmounted on drop.
pub struct LoopDisk {
    image: PathBuf,
    pub path: PathBuf,
}

/// A guard that blocks all writes to the disk until it is dropped.
pub struct Frozen<'a>(&'a LoopDisk);

impl LoopDisk {
    /// Creates and mounts the image, or returns `None` if this user may not mount.
    pub fn mount(root: &Path, name: &str, bytes: u64) -> Option<Self> {
        let image = root.join("image");
        let path = root.join(name);
        std::fs::create_dir(&path).expect("a mount point");
        let file = std::fs::File::create(&image).expect("an image");
        file.set_len(bytes).expect("a sparse file");
        let mounted =
            run(Command::new("mkfs.ext4").args(["-q", "-F"]).arg(&image)) && attach(&image, &path);
        mounted.then(|| Self { image, path })
    }

    /// Discards everything that the kernel has not written to the disk, and mounts the disk again. No process may have a
    /// file open.
    pub fn cut_power(&self) {
        // The request is `FS_IOC_SHUTDOWN`, and its flag tells ext4 to flush neither data nor its own journal.
        let shut_down = "import fcntl, os, struct, sys; fcntl.ioctl(os.open(sys.argv[1], 0), 0x8004587d, struct.pack('I', 2))";
        assert!(
            run(Command::new("python3")
                .args(["-c", shut_down])
                .arg(&self.path)),
            "ext4 can be shut down"
        );
        self.unmount();
        assert!(
            attach(&self.image, &self.path),
            "the disk can be mounted again"
        );
    }

    fn unmount(&self) {
        // A process that was killed on a frozen disk exits only shortly after the thaw.
        eventually("the disk to be unmounted", || {
            run(Command::new("umount").arg(&self.path))
        });
    }

    pub fn freeze(&self) -> Frozen<'_> {
        assert!(self.fsfreeze("-f"), "a mounted file system can be frozen");
        Frozen(self)
    }

    fn fsfreeze(&self, what: &str) -> bool {
        run(Command::new("fsfreeze").arg(what).arg(&self.path))
    }
}

fn attach(image: &Path, path: &Path) -> bool {
    run(Command::new("mount")
        .args(["-o", "loop"])
        .arg(image)
        .arg(path))
}

fn run(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        self.0.fsfreeze("-u");
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        // A lazy unmount completes when the last killed broker has exited.
        run(Command::new("umount").arg("--lazy").arg(&self.path));
    }
}

#[allow(clippy::disallowed_methods, reason = "a measurement of real time")]
pub fn wall_clock() -> Instant {
    Instant::now()
}
