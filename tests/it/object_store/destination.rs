//! Provides an empty directory in each kind of store, with the settings that make a sink write there.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use connect_object_store::store::{FileInfo, Store, StoreErrorKind, StoreFamily, StoreSettings};
use tempfile::TempDir;
use tokio::task::spawn_blocking;

use crate::support::object_stores::{self, ACCOUNT, BUCKET, ObjectStoreServer, SECRET, ServerKind};
use crate::support::process::{WAIT_TIMEOUT, free_port};
use crate::support::unique;

/// The default directory of the commit logs.
const LOG_DIRECTORY: &str = "_connect/";

/// Defines a module of slow tests that call the function of the same name, one for each of the given stores.
macro_rules! test_on_stores {
    ($test:ident: $($store:ident),+) => {
        mod $test {
            $(
                #[tokio::test]
                #[ignore = "slow: starts a server, or restarts workers many times"]
                async fn $store() {
                    super::$test(crate::object_store::destination::Storage::$store().await).await;
                }
            )+
        }
    };
}
pub(super) use test_on_stores;

/// Installs a program that `tests/object-stores/fetch` knows, and returns its directory.
pub async fn install(name: &'static str) -> PathBuf {
    spawn_blocking(|| object_stores::install(name)).await.unwrap()
}

/// A store that exists until its last clone is dropped.
#[derive(Clone)]
pub enum Storage {
    Local(Arc<TempDir>),
    Server(Arc<ObjectStoreServer>),
}

impl Storage {
    pub async fn local() -> Storage {
        Storage::Local(Arc::new(tempfile::tempdir().unwrap()))
    }

    pub async fn seaweedfs() -> Storage {
        Storage::start(ServerKind::SeaweedFs).await
    }

    pub async fn moto() -> Storage {
        Storage::start(ServerKind::Moto).await
    }

    pub async fn azurite() -> Storage {
        Storage::start(ServerKind::Azurite).await
    }

    pub async fn hdfs() -> Storage {
        Storage::start(ServerKind::Hdfs).await
    }

    async fn start(kind: ServerKind) -> Storage {
        Storage::Server(Arc::new(spawn_blocking(move || ObjectStoreServer::start(kind, free_port)).await.unwrap()))
    }

    pub fn server_kind(&self) -> Option<ServerKind> {
        match self {
            Storage::Local(_) => None,
            Storage::Server(server) => Some(server.kind),
        }
    }

    /// Returns the store settings of `ObjectStoreSink` for a directory.
    fn settings(&self, directory: &str) -> BTreeMap<String, String> {
        match self {
            Storage::Local(root) => {
                [("store.url".into(), format!("file://{}/{directory}", root.path().display()))].into()
            }
            Storage::Server(server) => server.settings(directory),
        }
    }

    fn endpoint(&self) -> String {
        self.settings("").remove("store.endpoint").expect("the store should be an HTTP service")
    }
}

/// A new directory in a store. Paths are relative to that directory.
pub struct Destination {
    storage: Storage,
    /// The name of the directory.
    pub directory: String,
    /// The class of the sink, and the settings that name the store and the directory.
    pub settings: BTreeMap<String, String>,
    pub store: Arc<dyn Store>,
    /// A short interval between files that the store can keep up with.
    pub rotation: Duration,
}

impl Destination {
    /// Returns a local directory for `ObjectStoreSink`.
    pub async fn local() -> Destination {
        Destination::own(Storage::local().await)
    }

    /// Returns a destination for `ObjectStoreSink`.
    pub fn own(storage: Storage) -> Destination {
        let directory = unique("files");
        let mut settings = storage.settings(&directory);
        let store = StoreSettings::parse(StoreFamily::Native, &settings).unwrap().open().unwrap();
        settings.insert("connector.class".into(), "ObjectStoreSink".into());
        let rotation = Duration::from_millis(if storage.server_kind().is_some() { 500 } else { 200 });
        Destination { storage, directory, settings, store, rotation }
    }

    /// Returns a destination for Confluent's sink for that store, with the JSON format.
    pub fn confluent(storage: Storage) -> Destination {
        let own = Destination::own(storage);
        let (url, package, class, mut settings) = match own.storage.server_kind() {
            None | Some(ServerKind::Hdfs) => {
                (own.storage.settings("").remove("store.url").unwrap(), "hdfs3", "Hdfs3SinkConnector", vec![])
            }
            Some(ServerKind::Azurite) => {
                let account = [("azblob.account.name", ACCOUNT), ("azblob.account.key", SECRET)];
                let settings = [&account[..], &[("azblob.container.name", BUCKET)]].concat();
                (own.storage.endpoint(), "azure.blob", "AzureBlobStorageSinkConnector", settings)
            }
            Some(_) => {
                let keys = [("aws.access.key.id", ACCOUNT), ("aws.secret.access.key", SECRET)];
                let settings = [keys, [("s3.bucket.name", BUCKET), ("s3.region", "us-east-1")]].concat();
                (own.storage.endpoint(), "s3", "S3SinkConnector", settings)
            }
        };
        let class = format!("io.confluent.connect.{package}.{class}");
        let subpackage = if package == "hdfs3" { "json" } else { "format.json" };
        let format = format!("io.confluent.connect.{package}.{subpackage}.JsonFormat");
        settings.extend([("connector.class", &*class), ("format.class", &format)]);
        settings.extend([("store.url", &*url), ("topics.dir", &own.directory)]);
        Destination { settings: to_map(&settings), ..own }
    }

    /// Returns a destination for Aiven's S3 sink.
    pub fn aiven(storage: Storage) -> Destination {
        let own = Destination::own(storage);
        let settings = to_map(&[
            ("connector.class", "io.aiven.kafka.connect.s3.AivenKafkaConnectS3SinkConnector"),
            ("aws.s3.endpoint", &own.storage.endpoint()),
            ("aws.s3.bucket.name", BUCKET),
            ("aws.access.key.id", ACCOUNT),
            ("aws.secret.access.key", SECRET),
            ("file.name.prefix", &format!("{}/", own.directory)),
        ]);
        Destination { settings, ..own }
    }

    pub fn is_own_class(&self) -> bool {
        self.settings["connector.class"] == "ObjectStoreSink"
    }

    pub fn local_root(&self) -> PathBuf {
        let Storage::Local(root) = &self.storage else { panic!("the store is not local") };
        root.path().join(&self.directory)
    }

    /// Retries transient errors, because moto occasionally responds with status 500 while the sink is writing.
    async fn list(&self, directory: &str) -> Vec<FileInfo> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            match self.store.list(directory, None).await {
                Err(error) if error.kind == StoreErrorKind::Transient && Instant::now() < deadline => {}
                result => return result.unwrap(),
            }
        }
    }

    /// Returns the sizes of the visible files.
    pub async fn list_files(&self) -> BTreeMap<String, u64> {
        let files = self.list("").await.into_iter();
        files.filter(|file| !file.path.starts_with(LOG_DIRECTORY)).map(|file| (file.path, file.size)).collect()
    }

    pub async fn read(&self, path: &str) -> Bytes {
        self.store.get(path, None).await.unwrap()
    }

    pub async fn read_files(&self) -> BTreeMap<String, Bytes> {
        let mut files = BTreeMap::new();
        for path in self.list_files().await.into_keys() {
            files.insert(path.clone(), self.read(&path).await);
        }
        files
    }

    /// Returns the staging files, and the paths of the multipart uploads that hold data. A crash can leave an empty
    /// multipart upload, which only a lifecycle rule removes.
    pub async fn leftovers(&self) -> Vec<String> {
        let logs = self.list(LOG_DIRECTORY.trim_end_matches('/')).await;
        assert!(!logs.is_empty(), "the commit logs are not in {LOG_DIRECTORY}");
        let mut paths: Vec<_> =
            logs.into_iter().map(|file| file.path).filter(|path| path.contains("/uploads/")).collect();
        if let Storage::Server(server) = &self.storage
            && matches!(server.kind, ServerKind::SeaweedFs | ServerKind::Moto)
        {
            let (server, directory) = (server.clone(), self.directory.clone());
            paths.extend(spawn_blocking(move || server.incomplete_uploads_with_parts(&directory)).await.unwrap());
        }
        paths
    }
}

fn to_map(settings: &[(&str, &str)]) -> BTreeMap<String, String> {
    settings.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect()
}
