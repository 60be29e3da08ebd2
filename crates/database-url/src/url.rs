//! Separates a URL's location and login from its other parameters.

use crate::location::{Location, SOCKET_PARAMETERS};
use crate::parameters::Parameters;
use crate::syntax::UrlParts;
use crate::{FORMS, Product};

#[derive(Clone)]
pub struct DatabaseUrl {
    pub location: Location,
    pub user: Option<String>,
    pub password: Option<String>,
    pub(crate) parameters: Parameters,
    /// The location without parameters such as `host`, if the URL has one.
    written_location: Option<Location>,
}

impl DatabaseUrl {
    /// The error is the rest of a sentence whose subject is the URL.
    pub fn parse(text: &str) -> Result<DatabaseUrl, String> {
        let parts = UrlParts::parse(text)?;

        let user = parts.get("user");
        if user.is_none() && parts.product != Product::Sqlite {
            return Err(format!("has no user; {FORMS}"));
        }

        let location = Location::new(&parts)?;
        let parameters = other_parameters(&parts, &location);
        let written_location = Location::as_written(&parts);

        Ok(DatabaseUrl { location, user, password: parts.get("password"), parameters, written_location })
    }

    pub fn product(&self) -> Product {
        self.location.product
    }

    /// Returns the URL with the location that version 0.4 read from it, which ignored parameters such as `host`.
    pub fn with_former_location(&self) -> DatabaseUrl {
        let location = self.written_location.as_ref().unwrap_or(&self.location);

        DatabaseUrl { location: location.clone(), ..self.clone() }
    }
}

fn other_parameters(parts: &UrlParts, location: &Location) -> Parameters {
    let mut parameters = parts.parameters.clone();
    if parts.product == Product::Sqlite {
        return parameters;
    }

    // Only the command reads the password file.
    let mut used = vec!["user", "password", "passfile", "host", "port", "dbname"];
    if parts.get("host").is_none() {
        used.push("hostaddr");
    }
    if location.socket.is_some() && parts.product != Product::Postgres {
        used.extend(SOCKET_PARAMETERS);
    }

    for name in used {
        parameters.take(name);
    }
    parameters
}
