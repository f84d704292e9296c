use super::files::STAGING;
use super::*;
use std::fs::{self, File};
use std::time::UNIX_EPOCH;

#[tokio::test]
async fn objects_are_stored_and_leave_no_folders_behind() {
    let root = tempfile::tempdir().unwrap();
    let bucket = DirectoryBucket::new(root.path(), MissingRoot::Fail);
    let key = "a/b/c";

    bucket
        .put(key, vec!["one".into(), "two".into()])
        .await
        .unwrap();
    assert_eq!(bucket.get(key, 2..5).await.unwrap(), "etw");
    assert_eq!(
        bucket.get(key, 2..7).await,
        Err(BucketError::Corrupt { key: key.into() })
    );
    assert_eq!(bucket.list("").await.unwrap().folders, ["a"]);
    assert_eq!(bucket.list("a/b").await.unwrap().objects[0].bytes, 6);
    assert!(bucket.get("a/../a/b/c", 0..1).await.is_err());

    for _ in 0..2 {
        bucket.delete(key).await.unwrap();
    }
    assert_eq!(
        bucket.get(key, 0..1).await,
        Err(BucketError::Missing { key: key.into() })
    );
    assert_eq!(bucket.list("").await, Ok(Listing::default()));
}

#[tokio::test]
async fn a_missing_root_looks_empty_only_in_development() {
    let mount = tempfile::tempdir().unwrap();
    let root = mount.path().join("share");
    let bucket = DirectoryBucket::new(&root, MissingRoot::Fail);

    for error in [
        bucket.put("a/b", Vec::new()).await.unwrap_err(),
        bucket.get("a/b", 0..1).await.unwrap_err(),
        bucket.list("a").await.unwrap_err(),
        bucket.delete("a/b").await.unwrap_err(),
    ] {
        assert!(matches!(error, BucketError::Misconfigured(_)), "{error}");
    }

    let bucket = DirectoryBucket::new(&root, MissingRoot::Create);
    assert_eq!(bucket.list("").await, Ok(Listing::default()));
    assert!(!root.exists());
    assert_eq!(bucket.put("a/b", Vec::new()).await, Ok(()));
}

#[tokio::test]
async fn only_abandoned_temporary_files_are_deleted() {
    let root = tempfile::tempdir().unwrap();
    let staging = root.path().join(STAGING);
    fs::create_dir(&staging).unwrap();
    File::create(staging.join("running")).unwrap();
    File::create(staging.join("old"))
        .unwrap()
        .set_modified(UNIX_EPOCH)
        .unwrap();

    let bucket = DirectoryBucket::new(root.path(), MissingRoot::Fail);
    bucket.put("a", Vec::new()).await.unwrap();
    bucket.put("a/below-a-file", Vec::new()).await.unwrap_err();

    assert!(staging.join("running").exists());
    assert_eq!(fs::read_dir(staging).unwrap().count(), 1);
}
