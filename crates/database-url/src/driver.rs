//! Translates URL parameters to JDBC driver parameters, and names each one that has no effect.

use crate::parameters::{Parameters, canonical, has_reference};
use crate::tls::{self, TlsMode};
use crate::{DatabaseUrl, Product, UrlProblem, search_path};

/// The parameters that the built-in connectors read, in their spelling.
const POSTGRES_PARAMETERS: &str = "ssl sslmode sslrootcert sslcert sslkey sslpassword sslfactory channelBinding \
     gssEncMode currentSchema options ApplicationName connectTimeout loginTimeout targetServerType";
const MYSQL_PARAMETERS: &str = "sslMode useSSL requireSSL verifyServerCertificate trustServerCertificate serverSslCert \
     trustCertificateKeyStoreUrl trustCertificateKeyStorePassword trustStore trustStorePassword keyStore \
     keyStorePassword clientCertificateKeyStoreUrl clientCertificateKeyStorePassword sessionVariables connectTimeout \
     jdbcCompliantTruncation transformedBitIsBoolean tinyInt1isBit";

/// The parameters of a URL, as a connector takes them.
#[derive(Clone, Default)]
pub struct DriverOptions {
    pub parameters: Parameters,
    /// The PostgreSQL schema from Prisma's parameter `schema`.
    pub schema: Option<String>,
    /// The first schema of the search path.
    pub current_schema: Option<String>,
    /// The mode that the URL asks for, if any.
    pub tls_mode: Option<TlsMode>,
    pub problems: Vec<UrlProblem>,
}

impl DriverOptions {
    pub fn new(url: &DatabaseUrl) -> DriverOptions {
        let product = url.product();
        let mut options = DriverOptions { parameters: url.parameters.clone(), ..DriverOptions::default() };

        if product == Product::Sqlite {
            // This lets other programs read the file while the sink writes to it.
            if options.parameters.get("journal_mode").is_none() {
                options.parameters.set("journal_mode", "WAL");
            }
            return options;
        }

        options.tls_mode = tls::take_mode(product, &mut options.parameters, &mut options.problems);
        if let Some(mode) = options.tls_mode {
            options.parameters.set("sslmode", mode.word(product));
        }

        if product == Product::Postgres {
            options.translate_postgres();
            options.check_names(POSTGRES_PARAMETERS);
        } else {
            options.translate_mysql();
            options.check_names(MYSQL_PARAMETERS);
        }
        options
    }

    fn translate_postgres(&mut self) {
        let parameters = &mut self.parameters;

        parameters.rename("search_path", "currentSchema");
        self.current_schema = search_path::first_schema(parameters);
        self.schema = parameters.take("schema");

        let server_type = match parameters.get("target_session_attrs").as_deref() {
            Some("read-write" | "primary") => Some("primary"),
            Some("any") => Some("any"),
            _ => None,
        };
        if let Some(server_type) = server_type {
            parameters.take("target_session_attrs");
            parameters.set("targetServerType", server_type);
        }

        // The connectors ignore every value but `require`.
        let is_valid = |it: &str| matches!(canonical(it).as_str(), "disable" | "prefer" | "require");
        if parameters.get("channel_binding").is_some_and(|value| !is_valid(&value) && !has_reference(&value)) {
            let message = "the parameter channel_binding has an unknown value";
            self.problems.push(UrlProblem::fatal(message, "Use disable, prefer or require."));
        }
    }

    fn translate_mysql(&mut self) {
        let parameters = &mut self.parameters;
        parameters.rename("sslrootcert", "serverSslCert");

        // `mysql` takes seconds, and Java's drivers take milliseconds.
        let timeout = parameters.iter().find(|(name, _)| matches!(*name, "connect_timeout" | "connect-timeout"));
        if let Some(seconds) = timeout.and_then(|(_, value)| value.parse::<u32>().ok()) {
            parameters.take("connectTimeout");
            parameters.set("connectTimeout", &seconds.saturating_mul(1000).to_string());
        }

        // The connectors always use this encoding.
        if parameters.get("charset").is_some_and(|charset| charset.starts_with("utf8")) {
            parameters.take("charset");
        }
    }

    /// Corrects the spelling of the `known` parameters, and reports the others. Those are still passed on, because the
    /// connector rejects some.
    fn check_names(&mut self, known: &str) {
        for name in known.split(' ') {
            self.parameters.rename(name, name);
        }

        for (name, value) in self.parameters.iter().filter(|(name, _)| !known.split(' ').any(|it| it == *name)) {
            let problem = if tls::is_unmet_demand(name, &value, self.tls_mode) {
                let message = format!("the parameter {name} asks for a secure connection, but is not supported");
                UrlProblem::fatal(message, "Replace it with sslmode=require or sslmode=verify-full.")
            } else {
                UrlProblem::warning(format!("the parameter {name} is ignored"), "Correct it or remove it.")
            };

            self.problems.push(problem);
        }
    }
}
