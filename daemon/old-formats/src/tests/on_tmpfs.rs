//! A conversion on a file system that lacks space for it.

use quorumkv_disks::volume::Volume;

use super::*;

/// All names in a directory and below it, and the content of the files.
fn content(path: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    if path.is_file() {
        return BTreeMap::from([(path.to_owned(), Some(fs::read(path).expect("read")))]);
    }
    let below = fs::read_dir(path).expect("list").flat_map(|entry| content(&entry.expect("list").path()));
    below.chain([(path.to_owned(), None)]).collect()
}

#[test]
#[ignore = "needs root: scripts/test mounts"]
fn a_refusal_changes_no_byte_and_names_enough_space() {
    let (release, volume) = (Release::new(5), Volume::tmpfs("size=100m").expect("a volume: that needs root"));
    let path = volume.path().join("state");
    copy(&release.path, &path);
    // Opening would cut this journal, and making room would shrink the reserve.
    fs::write(path.join(JOURNAL), [&journal(&release)[..], b"\x01torn"].concat()).expect("write");
    fs::write(path.join("reserve"), vec![0; 32 << 20]).expect("write");
    let start_with = |free: u64| {
        volume.take_all_bytes().expect("fill");
        let other = fs::File::options().write(true).open(volume.path().join("other")).expect("open");
        other.set_len(other.metadata().expect("its length").len() - free).expect("truncate");
        convert_and_open(&path, Options::with_cache(1 << 20))
    };
    let before = content(&path);
    let [needed, _] = [0, 8 << 20].map(|free| match start_with(free) {
        Err(ConversionError::NoSpace { needed }) => needed,
        other => panic!("{other:?}"),
    });
    assert!(content(&path) == before, "{}", volume.usage());
    release.check(&start_with(needed.next_multiple_of(1 << 20)).expect("convert"));
}
