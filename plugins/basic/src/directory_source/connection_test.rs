//! Checks whether the directory source can list its directory and read the matching files.

use std::io;

use connect_api::{ConnectError, ConnectionTest};

use super::scan::scan;
use super::{DIRECTORY, Directory, FILE_PATTERN, describe_unreadable};
use crate::connection_test::GRANT_ACCESS;
use crate::file_source::connection_test::read_start;
use crate::file_source::follow::FollowOptions;

const FILES: &str = "files";
/// The maximum number of files that are opened.
const CHECKED_FILES_MAX: usize = 100;

pub fn check(directory: &Directory, options: &FollowOptions, test: &ConnectionTest) {
    let listing = match scan(&directory.path, &directory.pattern) {
        Ok(listing) => listing,
        Err(error) => {
            let is_denied = error.kind() == io::ErrorKind::PermissionDenied;
            let remedy = if is_denied { GRANT_ACCESS } else { "create the directory, or correct the path" };
            return test.failed(DIRECTORY, DIRECTORY, directory.list_error(error).message(), remedy);
        }
    };
    test.passed(DIRECTORY, format!("the directory {} can be listed", directory.path.display()));

    if let Some(message) = directory.missing_input_message(&listing) {
        let remedy = "use one pattern, not a list; the connector waits until a file matches it";
        return test.warning(FILES, FILE_PATTERN, message, remedy);
    }

    check_files(directory, &listing.names, options, test);
}

fn check_files(directory: &Directory, names: &[String], options: &FollowOptions, test: &ConnectionTest) {
    let checked = &names[..names.len().min(CHECKED_FILES_MAX)];
    let read = |name: &String| read_start(&directory.path.join(name), options.clone()).err();
    let errors: Vec<ConnectError> = checked.iter().filter_map(read).collect();

    let remedy = "make the files readable, or exclude them";
    match describe_unreadable(errors.iter().map(ConnectError::message)) {
        Some(message) if errors.len() == names.len() => test.failed(FILES, FILE_PATTERN, message, remedy),
        Some(message) => test.warning(FILES, FILE_PATTERN, message, remedy),
        None => test.passed(FILES, format!("read {} of the {} matching files", checked.len(), names.len())),
    }
}
