//! Examines a data directory. It neither opens nor locks the store, which would write to it and keep a server from
//! starting. A test checks that it accepts the same directories as the server.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use rustix::fs::{Access, access, statvfs};
use walkdir::WalkDir;

use crate::wiring::{Finding, SqliteSettings, foreign_entry, has_catalogue};

const FORMAT: &str = "millpond data directory, sqlite, layout 1\n";

pub(super) fn examine(path: &Path) -> Vec<Finding> {
    // A server creates what is missing.
    let existing = path.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."));
    let contents = contents(path).unwrap_or_else(|error| {
        Finding::error(
            "directory",
            format!("it cannot be read: {error}"),
            "check the path and its permissions",
        )
    });
    vec![contents, privileges(path, existing), space(existing), durability(existing)]
}

fn contents(path: &Path) -> io::Result<Finding> {
    match fs::read_to_string(path.join("format")) {
        Ok(format) if format == FORMAT => return Ok(Finding::ok("directory", "a Millpond data directory")),
        Ok(format) => {
            let detail = format!("its format is unsupported: {:?}", format.trim_end());
            return Ok(Finding::error(
                "directory",
                detail,
                "use the version of Millpond that last served it",
            ));
        }
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        Err(_) if !path.exists() => return Ok(Finding::ok("directory", "the first start creates it")),
        Err(_) if has_catalogue(path) => return Ok(Finding::ok("directory", "restored Millpond databases")),
        Err(_) => {}
    }
    if let Some(name) = foreign_entry(path)? {
        let detail =
            format!("it is not a Millpond data directory and not empty: it contains {}", name.display());
        let remedy = "use an empty directory; for a backup, run `millpond restore`";
        return Ok(Finding::error("directory", detail, remedy));
    }
    Ok(Finding::ok("directory", "it has no data yet"))
}

fn privileges(path: &Path, existing: &Path) -> Finding {
    let written = ["environments", "lineage", "catalogue.sqlite", "lock"].into_iter();
    let entries =
        written.flat_map(|name| WalkDir::new(path.join(name))).flatten().map(walkdir::DirEntry::into_path);
    for file in std::iter::once(existing.to_owned()).chain(entries) {
        // A running server may have removed the file since it was listed.
        if let Err(error) = access(&file, Access::READ_OK | Access::WRITE_OK)
            && error.kind() != ErrorKind::NotFound
        {
            let remedy =
                "give the server's user the directory and its files (chown -R), on a writable volume";
            return Finding::error(
                "privileges",
                format!("cannot write to {}: {error}", file.display()),
                remedy,
            );
        }
    }
    Finding::ok("privileges", "this user can write to it")
}

fn space(path: &Path) -> Finding {
    let Ok(found) = statvfs(path) else {
        return Finding::skipped(
            "space",
            "the file system does not report its free space",
            "check it with `df`",
        );
    };
    let settings = SqliteSettings::default();
    let share =
        found.f_blocks.saturating_mul(found.f_frsize) / 1_000 * u64::from(settings.space_low_permille);
    let (free, least) = (found.f_bavail.saturating_mul(found.f_frsize), share.max(settings.space_low_bytes));
    let detail = format!("{} MiB free; sends are rejected below {} MiB", free >> 20, least >> 20);
    let remedy = "add disk space, or purge finished jobs and dead letters";
    match free / least {
        0 => Finding::error("space", detail, remedy),
        1 => Finding::warning("space", detail, remedy),
        _ => Finding::ok("space", detail),
    }
}

fn durability(path: &Path) -> Finding {
    let remedy = "keep the directory on a persistent local volume, or use PostgreSQL";
    // The numbers are those of statfs(2).
    let risk = match file_system(path) {
        Some(0x0102_1994 | 0x8584_58f6) => "it is in memory (tmpfs or ramfs), so a reboot loses the data",
        Some(0x794c_7630) => "it is on overlayfs, so replacing the container loses the data",
        Some(0x6969 | 0xff53_4d42 | 0xfe53_4d42) => {
            "it is on NFS or SMB, where SQLite's locks are unreliable"
        }
        Some(_) => return Finding::ok("durability", "it is not on tmpfs, overlayfs, NFS or SMB"),
        None => return Finding::skipped("durability", "the type of the file system is unknown", remedy),
    };
    Finding::warning("durability", risk, remedy)
}

/// Returns Linux's number for the type of the file system. Its width and sign depend on the platform.
fn file_system(path: &Path) -> Option<i128> {
    rustix::fs::statfs(path).ok().filter(|_| cfg!(target_os = "linux")).map(|found| i128::from(found.f_type))
}
