use std::fs;
use std::os::unix::fs::symlink;

use iceberg::spec::{NestedField, PrimitiveType};
use tempfile::TempDir;

use super::*;

fn named(name: &str) -> TargetName {
    TargetName { schema: Some("public".to_owned()), name: name.to_owned() }
}

struct Lake {
    parent: TempDir,
    catalog: DirectoryCatalog,
    orders: PathBuf,
}

impl Lake {
    fn new() -> Lake {
        let parent = tempfile::tempdir().unwrap();
        let root = parent.path().join("lake");

        Lake { catalog: DirectoryCatalog::new(&root, true), orders: root.join("public/orders"), parent }
    }

    async fn create(&self, name: &str) -> Result<Table> {
        let field = NestedField::optional(1, "id", PrimitiveType::Int.into());
        let schema = Schema::builder().with_fields([field.into()]).build().unwrap();
        let properties = [("write.metadata.previous-versions-max".to_owned(), "1".to_owned())];

        self.catalog.create(&named(name), schema, properties.into()).await
    }

    async fn commit(&self, table: &Table) -> Result<Table> {
        self.catalog.commit(table, Vec::new(), Vec::new()).await
    }

    async fn guard(&self, table: &Table) -> Guard {
        self.catalog.guard_next(table, IfFull::Fail).await.unwrap().unwrap()
    }

    fn hint_path(&self) -> PathBuf {
        self.orders.join("metadata/version-hint.text")
    }

    fn hint(&self) -> String {
        fs::read_to_string(self.hint_path()).unwrap()
    }
}

fn names_in(directory: &Path) -> Vec<String> {
    let mut names = versions::list(directory, |name| Some(name.to_owned())).unwrap();
    names.sort();
    names
}

/// The file in a table's directory that holds the size of its simulated disk.
const DISK_SIZE: &str = ".disk-size";

fn used_bytes(table: &Path) -> u64 {
    fs::read_dir(table.join(METADATA)).unwrap().map(|file| file.unwrap().metadata().unwrap().len()).sum()
}

pub(super) fn check_space(table: &Path, bytes: usize) -> io::Result<()> {
    match fs::read_to_string(table.join(DISK_SIZE)) {
        Ok(size) if used_bytes(table) + bytes as u64 > size.parse().unwrap() => Err(io::ErrorKind::StorageFull.into()),
        _ => Ok(()),
    }
}

#[tokio::test]
async fn only_an_expiry_gets_the_space_of_old_versions_on_a_full_disk() {
    for deletes_versions in ["true", "false"] {
        let lake = Lake::new();
        let properties = [("write.metadata.previous-versions-max", "20"), (DELETE_AFTER_COMMIT, deletes_versions)];
        let updates = properties.map(|(name, value)| (name.to_owned(), value.to_owned())).into();

        let table = lake.create("orders").await.unwrap();
        let mut table =
            lake.catalog.commit(&table, vec![], vec![TableUpdate::SetProperties { updates }]).await.unwrap();
        for _ in 0..8 {
            table = lake.commit(&table).await.unwrap();
        }
        let size = used_bytes(&lake.orders);
        fs::write(lake.orders.join(DISK_SIZE), size.to_string()).unwrap();

        assert!(lake.commit(&table).await.is_err());
        assert_eq!(used_bytes(&lake.orders), size);

        let expiry = vec![TableUpdate::RemoveSnapshots { snapshot_ids: vec![1] }];
        let expired = lake.catalog.commit(&table, vec![], expiry).await;
        assert_eq!(expired.is_ok().to_string(), deletes_versions);
        assert_eq!(lake.hint(), if expired.is_ok() { "11" } else { "10" });
        assert!(lake.orders.join("metadata/v6.metadata.json").exists(), "only the needed space must be freed");
    }
}

#[tokio::test]
async fn only_one_writer_gets_each_version() {
    let lake = Lake::new();
    let table = lake.create("orders").await.unwrap();
    let rival = lake.guard(&table).await;

    lake.commit(&table).await.unwrap();

    assert!(!rival.commit(b"rival", None).unwrap());
    assert_eq!(lake.commit(&table).await.err().unwrap().kind, ErrorKind::Conflict);
    assert_eq!(lake.create("orders").await.err().unwrap().kind, ErrorKind::Conflict);
    assert_eq!(names_in(&lake.orders), ["metadata"]);
}

#[tokio::test]
async fn frozen_writer_cannot_restore_a_deleted_version_or_an_old_hint() {
    let lake = Lake::new();
    let mut table = lake.create("orders").await.unwrap();
    let frozen = lake.guard(&table).await;

    for _ in 0..3 {
        table = lake.commit(&table).await.unwrap();
    }
    assert!(!frozen.commit(b"stale", None).unwrap());
    versions::repair_hint(&lake.orders, 3, IfFull::Fail).unwrap();

    assert_eq!(names_in(&lake.orders.join(METADATA)), ["v3.metadata.json", "v4.metadata.json", "version-hint.text"]);
    assert_eq!(lake.hint(), "4");
}

#[tokio::test]
async fn frozen_writer_cannot_change_a_new_table_of_the_same_name() {
    let lake = Lake::new();
    let old = lake.create("orders").await.unwrap();
    let (committing, dropping) = (lake.guard(&old).await, lake.guard(&old).await);

    lake.catalog.drop_table(&old).await.unwrap();
    let new = lake.create("orders").await.unwrap();

    assert!(!committing.commit(b"stale", None).unwrap());
    assert!(!dropping.drop_table().unwrap());
    assert!(lake.commit(&old).await.is_err());
    assert!(lake.catalog.drop_table(&old).await.is_err());
    assert_eq!(lake.catalog.load(&old.name).await.unwrap().unwrap().metadata.uuid(), new.metadata.uuid());
}

#[tokio::test]
async fn loading_repairs_the_hint() {
    let lake = Lake::new();
    let table = lake.create("orders").await.unwrap();
    lake.commit(&table).await.unwrap();

    for hint in ["1", "", "2\n", "7"] {
        fs::write(lake.hint_path(), hint).unwrap();
        lake.catalog.load(&table.name).await.unwrap();

        assert_eq!(lake.hint(), "2", "{hint:?}");
    }
}

#[tokio::test]
async fn loading_completes_an_interrupted_drop() {
    let lake = Lake::new();
    let table = lake.create("orders").await.unwrap();

    assert!(lake.guard(&table).await.drop_table().unwrap());

    assert_eq!(lake.catalog.list_tables().await.unwrap(), []);
    assert!(lake.catalog.load(&table.name).await.unwrap().is_none());
    assert!(names_in(lake.orders.parent().unwrap()).is_empty());
    lake.catalog.drop_table(&table).await.unwrap();
}

#[tokio::test]
async fn every_name_gets_its_own_directory() {
    let lake = Lake::new();
    let names = ["..", "Order Items ü", "a.json", "a/b", "a~2Fb"];

    for name in names {
        lake.create(name).await.unwrap();
    }

    assert_eq!(lake.catalog.list_tables().await.unwrap(), names.map(named));
    assert_eq!(names_in(lake.orders.parent().unwrap()), ["Order Items ü", "a~2Ejson", "a~2Fb", "a~7E2Fb", "~2E."]);
}

#[tokio::test]
async fn root_may_have_an_alias_but_must_not_move() {
    let lake = Lake::new();
    let name = lake.create("orders").await.unwrap().name;
    let [alias, moved] = ["alias", "moved"].map(|name| lake.parent.path().join(name));

    symlink(&lake.catalog.root, &alias).unwrap();
    let table = DirectoryCatalog::new(&alias, true).load(&name).await.unwrap().unwrap();
    assert!(table.storage.io().exists(&table.metadata_location).await.unwrap());

    fs::rename(&lake.catalog.root, &moved).unwrap();
    let error = DirectoryCatalog::new(&moved, true).load(&name).await.err().unwrap();
    assert!(error.message.contains("cannot be moved"), "{error}");
}

#[tokio::test]
async fn table_is_not_created_over_other_files_or_through_a_link() {
    let lake = Lake::new();
    fs::create_dir_all(&lake.orders).unwrap();
    fs::write(lake.orders.join("report.csv"), "").unwrap();
    symlink(lake.parent.path(), lake.orders.with_file_name("linked")).unwrap();

    assert!(lake.create("orders").await.err().unwrap().message.contains("report.csv"));
    assert!(lake.create("linked").await.err().unwrap().message.contains("symbolic link"));
}
