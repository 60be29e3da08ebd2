//! Loads, creates and commits tables through Iceberg's REST API.

mod client;
mod login;
mod renewable;
mod response;
mod store_config;
#[cfg(test)]
mod tests;
mod vended;

use std::collections::HashMap;
use std::sync::Arc;

use async_trait::async_trait;
use connect_api::Props;
use connect_http::Method;
use connect_object_store::store::VendedKeys;
use connect_positions::TargetName;
use iceberg::spec::Schema;
use iceberg::{TableRequirement, TableUpdate};
use parking_lot::Mutex;
use serde_json::{Value, json};
use uuid::Uuid;

use self::client::Client;
use self::response::Response;
use self::store_config::StoreConfig;
use self::vended::TableKeys;
use super::{Catalog, Table, TableVersion};
use crate::error::{Error, ErrorKind, Result};
use crate::files::{Layout, is_sink_file};
use crate::settings::{CatalogSettings, Settings};
use crate::spelling::Spelling;
use crate::storage::{Stores, TableStorage};

const NAMESPACES: &str = "namespaces";
const RENAME: &str = "tables/rename";
/// Asks for a table without the snapshots that no branch or tag names.
const WITHOUT_HISTORY: (&str, &str) = ("snapshots", "refs");
const MAX_PAGES: usize = 2000;
const MAX_LISTED_NAMES: usize = 100_000;

pub(crate) struct RestCatalog {
    client: Arc<Client>,
    stores: Stores,
    /// By the table's path in the API.
    vended: Mutex<HashMap<String, VendedStorage>>,
}

/// A store client with the keys of one table.
struct VendedStorage {
    location: String,
    settings: Props,
    keys: Arc<TableKeys>,
    storage: TableStorage,
}

impl RestCatalog {
    pub fn new(settings: &Settings) -> Result<RestCatalog> {
        let CatalogSettings::Rest(rest) = &settings.catalog else {
            return Err(Error::other("the settings name no REST catalog"));
        };

        let client = Arc::new(Client::new(rest, &settings.store)?);
        Ok(RestCatalog { client, stores: Stores::new(settings), vended: Mutex::default() })
    }

    async fn open_table(&self, name: &TargetName, response: Response) -> Result<Table> {
        let table_config = response.json()?;
        let (metadata, metadata_location) = response.metadata().await?;

        let catalog_config = self.client.config().await?;
        let config = StoreConfig::new(&catalog_config.properties, &table_config, metadata.location());
        let storage = self.open_storage(table_path(name)?, metadata.location(), &config)?;

        Ok(Table { name: name.clone(), metadata, metadata_location, storage })
    }

    fn open_storage(&self, path: String, location: &str, config: &StoreConfig) -> Result<TableStorage> {
        let settings = config.settings();
        let Some(new_keys) = config.keys().filter(|_| self.client.wants_vended_keys()) else {
            return self.stores.table(location, &settings, None);
        };

        let mut vended = self.vended.lock();
        if let Some(known) = vended.get(&path).filter(|known| known.location == location && known.settings == settings)
        {
            known.keys.set(new_keys);
            return Ok(known.storage.clone());
        }

        let keys = Arc::new(TableKeys::new(self.client.clone(), &path, location));
        keys.set(new_keys);

        let storage = self.stores.table(location, &settings, Some(keys.clone() as Arc<dyn VendedKeys>))?;
        vended.insert(path, VendedStorage { location: location.to_owned(), settings, keys, storage: storage.clone() });

        Ok(storage)
    }

    async fn ensure_namespace(&self, namespace: &str) -> Result<()> {
        let path = namespace_path(namespace)?;

        // A login may be allowed to create tables in a namespace that it cannot read.
        if !self.client.get(&path, &[]).await?.is_missing() {
            return Ok(());
        }

        let created = self.client.post(NAMESPACES, &json!({"namespace": [namespace], "properties": {}})).await?;

        // Catalogs differ in how they report that another request was first.
        if created.check().is_err() && self.client.get(&path, &[]).await?.check().is_ok() {
            return Ok(());
        }

        created.check_names(is_lowercase(namespace))?;
        created.check()
    }

    /// Returns an unused location below the namespace's.
    async fn choose_location(&self, name: &TargetName) -> Result<String> {
        let namespace = namespace(name);
        let description: Value = self.client.get(&namespace_path(namespace)?, &[]).await?.json()?;

        let parent = ["location", "locationUri"].iter().find_map(|key| description["properties"][key].as_str());
        let parent = parent.filter(|parent| !parent.is_empty()).ok_or_else(|| {
            Error::other(format!(
                "the catalog assigns no location to the table {name}; set the location of the namespace {namespace}"
            ))
        })?;

        let directory = name.name.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        Ok(format!("{}/{directory}-{}", parent.trim_end_matches('/'), Uuid::new_v4().simple()))
    }

    /// Reads the array `field` of all pages. `pointer` finds the name in an element.
    async fn list(&self, path: &str, first_page: Response, field: &str, pointer: &str) -> Result<Vec<String>> {
        let mut names = Vec::new();
        let mut response = first_page;

        for _ in 0..MAX_PAGES {
            let page: Value = response.json()?;
            let elements = page[field].as_array().into_iter().flatten();
            names.extend(elements.filter_map(|element| Some(element.pointer(pointer)?.as_str()?.to_owned())));

            if names.len() > MAX_LISTED_NAMES {
                break;
            }

            let Some(token) = page["next-page-token"].as_str().filter(|token| !token.is_empty()) else {
                return Ok(names);
            };
            response = self.client.get(path, &[("pageToken", token)]).await?;
        }

        Err(too_many_names())
    }
}

#[async_trait]
impl Catalog for RestCatalog {
    async fn load(&self, name: &TargetName) -> Result<Option<Table>> {
        let path = table_path(name)?;
        let response = self.client.get(&path, &[]).await?;

        if response.is_missing() {
            self.vended.lock().remove(&path);
            return Ok(None);
        }

        response.check_names(is_lowercase(namespace(name)) && is_lowercase(&name.name))?;
        self.open_table(name, response).await.map(Some)
    }

    async fn version(&self, name: &TargetName, known: &TableVersion) -> Result<Option<TableVersion>> {
        let response =
            self.client.get_if_changed(&table_path(name)?, &[WITHOUT_HISTORY], known.etag.as_deref()).await?;
        if response.status() == 304 {
            return Ok(Some(known.clone()));
        }

        match response.version() {
            Err(error) if error.kind == ErrorKind::Unreachable => Err(error),
            // A load tells a missing table from an error, and works if the catalog rejects only the parameter.
            result => Ok(result.ok()),
        }
    }

    async fn create(&self, name: &TargetName, schema: Schema, properties: HashMap<String, String>) -> Result<Table> {
        check_name(&name.name)?;
        self.ensure_namespace(namespace(name)).await?;

        let mut request = json!({"name": name.name, "schema": schema, "stage-create": false, "properties": properties});
        request["properties"]["format-version"] = "2".into();

        let path = tables_path(namespace(name))?;
        let mut response = self.client.post(&path, &request).await?;

        // Glue requires a location, which other catalogs reject. Polaris needs one if a renamed table has the default.
        if matches!(response.status(), 400 | 403) && response.mentions("location") {
            request["location"] = self.choose_location(name).await?.into();
            response = self.client.post(&path, &request).await?;
        }

        let mut columns = schema.as_struct().fields().iter();
        let has_lowercase_columns = columns.all(|field| Spelling::Lowercase.column(&field.name) == field.name);
        response.check_names(is_lowercase(namespace(name)) && is_lowercase(&name.name) && has_lowercase_columns)?;

        self.open_table(name, response).await
    }

    async fn commit(
        &self,
        table: &Table,
        requirements: Vec<TableRequirement>,
        updates: Vec<TableUpdate>,
    ) -> Result<Table> {
        let name = &table.name;
        let request = json!({"identifier": identifier(name), "requirements": requirements, "updates": updates});

        let response = self.client.post(&table_path(name)?, &request).await?;
        if response.is_missing() {
            return Err(Error::new(ErrorKind::Conflict, format!("the table {name} was dropped from the catalog")));
        }

        let (metadata, metadata_location) = response.metadata().await?;
        Ok(Table { metadata, metadata_location, ..table.clone() })
    }

    async fn drop_table(&self, table: &Table) -> Result<()> {
        let name = &table.name;

        // The request takes no conditions, and the name may belong to a new table by now.
        if self.load(name).await?.is_none_or(|current| current.metadata.uuid() != table.metadata.uuid()) {
            return Ok(());
        }

        let path = table_path(name)?;
        self.vended.lock().remove(&path);

        if let Some(own_files) = files_in_shared_location(table).await? {
            let dropped = self.client.send(Method::DELETE, &path, &[("purgeRequested", "false")], None).await?;
            dropped.check()?;

            return table.storage.delete(&own_files).await;
        }

        // S3 Tables requires a purge. Glue rejects it, and so does Polaris by default.
        let purged = self.client.send(Method::DELETE, &path, &[("purgeRequested", "true")], None).await?;
        if !matches!(purged.status(), 400 | 403 | 406 | 501) {
            return if purged.is_missing() { Ok(()) } else { purged.check() };
        }

        let dropped = self.client.send(Method::DELETE, &path, &[("purgeRequested", "false")], None).await?;
        if dropped.status() == 400 {
            return purged.check();
        }
        dropped.check()?;

        let location = table.metadata.location();
        tracing::warn!(table = %name, location, "the catalog does not purge tables, so the dropped table's files remain");
        Ok(())
    }

    fn can_rename(&self) -> bool {
        true
    }

    async fn rename_table(&self, table: &Table, to: &TargetName) -> Result<bool> {
        check_name(&to.name)?;
        self.ensure_namespace(namespace(to)).await?;

        let request = json!({"source": identifier(&table.name), "destination": identifier(to)});
        let response = self.client.post(RENAME, &request).await?;

        // The endpoint is optional, and needs privileges of its own.
        if matches!(response.status(), 400 | 403 | 404 | 405 | 406 | 501) {
            let error = response.check().err().map(|error| error.message);
            tracing::warn!(table = %table.name, error, "the catalog does not rename the table, so it is copied again");
            return Ok(false);
        }
        response.check()?;

        self.vended.lock().remove(&table_path(&table.name)?);
        Ok(true)
    }

    async fn list_tables(&self) -> Result<Vec<TargetName>> {
        let first_page = self.client.get(NAMESPACES, &[]).await?;
        let mut namespaces = self.list(NAMESPACES, first_page, "namespaces", "/0").await?;

        // Some catalogs also list nested namespaces, which the sink does not use.
        namespaces.sort();
        namespaces.dedup();

        let mut tables = Vec::new();
        for namespace in namespaces {
            let path = tables_path(&namespace)?;
            let first_page = self.client.get(&path, &[]).await?;

            // A shared catalog also has the namespaces of other users.
            if first_page.status() == 403 || first_page.is_missing() {
                continue;
            }

            let names = self.list(&path, first_page, "identifiers", "/name").await?;
            tables.extend(names.into_iter().map(|name| TargetName { schema: Some(namespace.clone()), name }));

            if tables.len() > MAX_LISTED_NAMES {
                return Err(too_many_names());
            }
        }
        Ok(tables)
    }

    async fn check(&self) -> Result<()> {
        self.client.get(NAMESPACES, &[]).await?.json::<Value>().map(drop)
    }
}

/// Returns the sink's files of a table if another table has files in its location, which a purge could delete. Some
/// catalogs give the location of a renamed table to the next one with its former name.
async fn files_in_shared_location(table: &Table) -> Result<Option<Vec<String>>> {
    let layout = Layout::new(&table.metadata)?;

    let mut files = table.storage.list_if_allowed(&layout.metadata_directory).await?;
    if !files.iter().any(|file| is_sink_file(&file.path) && !layout.is_own(&file.path)) {
        return Ok(None);
    }

    files.extend(table.storage.list_if_allowed(&layout.data_directory).await?);
    Ok(Some(files.into_iter().map(|file| file.path).filter(|path| layout.is_own(path)).collect()))
}

fn identifier(name: &TargetName) -> Value {
    json!({"namespace": [namespace(name)], "name": name.name})
}

fn too_many_names() -> Error {
    Error::other(format!(
        "the catalog lists more than {MAX_LISTED_NAMES} names or {MAX_PAGES} pages; use a login that sees fewer tables"
    ))
}

fn namespace(name: &TargetName) -> &str {
    name.schema.as_deref().unwrap_or_default()
}

fn is_lowercase(name: &str) -> bool {
    Spelling::Lowercase.table(name) == name
}

/// Rejects the names that would address another resource even when encoded. U+001F separates nested namespaces.
fn check_name(name: &str) -> Result<()> {
    if matches!(name, "" | "." | "..") || name.contains('\u{1f}') {
        return Err(Error::other(format!("a REST catalog cannot have the name {name:?}; rename or exclude the table")));
    }
    Ok(())
}

fn namespace_path(namespace: &str) -> Result<String> {
    check_name(namespace)?;

    Ok(format!("{NAMESPACES}/{}", connect_login::encode(namespace)))
}

fn tables_path(namespace: &str) -> Result<String> {
    Ok(format!("{}/tables", namespace_path(namespace)?))
}

fn table_path(name: &TargetName) -> Result<String> {
    check_name(&name.name)?;

    Ok(format!("{}/{}", tables_path(namespace(name))?, connect_login::encode(&name.name)))
}
