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

        Ok(DatabaseUrl { location, user, password: parts.get("password"), parameters })
    }

    pub fn product(&self) -> Product {
        self.location.product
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
