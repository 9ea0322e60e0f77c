use super::*;
use std::os::unix::fs::PermissionsExt;
use tempfile::TempDir;

#[test]
fn a_disk_passes_and_the_probe_leaves_nothing_behind() {
    let dir = TempDir::new().unwrap();
    let root = dir.path().join("a/b");
    let log = root.join("commitlog");
    let check = |root| prepare_store(IoBackend::Auto, root, &LogDirs::new([log.clone()], []));
    let checked = check(&root).unwrap();
    let names: Vec<_> = fs::read_dir(&root).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(names.len(), 2, "commitlog and lock, no probe: {names:?}");
    assert_eq!(fs::read_dir(&log).unwrap().count(), 0);
    let second = check(&root).unwrap_err().to_string();
    assert!(second.contains("has this store open"), "{second}");
    drop(checked);
    check(&root).unwrap();
}

#[test]
fn a_store_that_is_a_file_is_named() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("store");
    fs::write(&file, "").unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    let refused = direct_io(&file).unwrap_err();
    assert!(matches!(&refused, StartError::Directory { path, .. } if *path == file), "{refused}");
}

#[test]
fn the_limit_of_open_files_is_raised() {
    open_files();
    let limit = limits::get(libc::RLIMIT_NOFILE).unwrap();
    assert_eq!(limit.rlim_cur, limit.rlim_max);
}

const TABLE: &str = "           CPU0       CPU1       CPU3
 35:          0          1          0  PCI-MSIX-0000:00:02.0   0-edge      virtio1-config
 36:          3     185402          0  PCI-MSIX-0000:00:02.0   1-edge      virtio1-req.0
 37:         90          0          0  PCI-MSIX-0000:00:02.0   1-edge      virtio11-req.0
 40:         50          0          0  PCI-MSI 1 edge      nvme0q0
 41:          0          0         70  PCI-MSI 2 edge      nvme0q1
 42:          0          0          0  PCI-MSI 3 edge      nvme0q2
 43:          9          0          0  PCI-MSI 2 edge      nvme1q1
 44:          0          8          0  PCI-MSI 3 edge      nvme1q2
LOC:     785108     825418          0  Local timer interrupts
";

#[test]
fn the_core_of_a_disk_s_interrupts() {
    let by_count = |prefix| interrupt_cpu(TABLE, prefix, |_| None);
    assert_eq!(by_count("virtio1-req."), Some(1));
    assert_eq!(by_count("virtio11-req."), Some(0));
    assert_eq!(by_count("nvme0q"), Some(3), "named by its column, the idle queue and the admin queue left out");
    assert_eq!(by_count("nvme1q"), None, "a queue for each core");
    assert_eq!(by_count("virtio9-req."), None);
    let moved = |irq: &str| (irq == "36").then(|| "3\n".to_owned());
    assert_eq!(interrupt_cpu(TABLE, "virtio1-req.", moved), Some(3));
    assert_eq!(interrupt_cpu(TABLE, "virtio1-req.", |_| Some("0-1\n".to_owned())), Some(1));
    assert_eq!(interrupt_cpu("", "virtio1-req.", |_| None), None);
}

#[test]
fn a_disk_s_interrupts_by_its_directory() {
    let prefix = |dir: &str| interrupt_prefix(Path::new(dir));
    let virtio = "/sys/devices/pci0000:00/0000:00:02.0/virtio1/block/vda/vda1";
    assert_eq!(prefix(virtio).as_deref(), Some("virtio1-req."));
    assert_eq!(prefix("/sys/devices/pci0000:00/0000:00:1d.0/nvme/nvme0/nvme0n1/nvme0n1p2").as_deref(), Some("nvme0q"));
    assert_eq!(prefix("/sys/devices/virtual/block/loop0"), None);
    // The result depends on the machine, so only check that the lookup does not panic.
    println!("interrupts of the disk below here go to core {:?}", disk_interrupt_cpu(Path::new(".")));
}

#[test]
fn a_store_that_cannot_be_created_is_reported_with_its_key() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let error = lock_store(&file.path().join("store")).unwrap_err().to_string();
    assert!(error.contains("/store cannot be used for the store") && error.contains("set storePathRootDir"), "{error}");
}
