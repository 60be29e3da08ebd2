//! Reports what keeps a sink in replicate mode from holding its target equal to the source.

use connect_sql::login::JDBC_LOGIN;
use connect_sql::position_table::PositionTable;
use connect_sql::{Product, Result, TableName, grants};

use super::SinkTest;

impl SinkTest<'_> {
    pub(super) async fn check_position_table(&self) -> Result<()> {
        let Some(database) = self.database.as_ref().filter(|_| self.settings.replicates()) else { return Ok(()) };

        let denial = match PositionTable::plan(database, &self.settings.name).await {
            Ok(table) => {
                // A server that only speaks PostgreSQL's protocol may have no catalog of publications.
                if let Ok(Some(warning)) = table.check_publications(database).await {
                    self.test.warning("positions", JDBC_LOGIN.address, warning.message, warning.remedy);
                }
                return Ok(());
            }
            Err(error) if error.is_denied() => error,
            Err(error) => return Err(error),
        };

        let message = format!("{denial}, so the sink cannot store its position");
        let remedy = match denial.statement() {
            Some(statement) => grants::remedy(&self.settings.database.url, statement),
            None => "Add a database to the URL.".to_owned(),
        };

        self.test.failed("positions", JDBC_LOGIN.user, message, remedy);
        Ok(())
    }

    pub(super) async fn check_row_security(&self, tables: &[TableName]) -> Result<()> {
        let dialect = self.settings.database.dialect();
        let is_relevant = self.settings.replicates() && dialect.product == Product::Postgres;
        let Some(database) = self.database.as_ref().filter(|_| is_relevant) else { return Ok(()) };

        for table in database.inspect(tables).await?.iter().flatten().filter(|table| table.has_row_security) {
            let message = "row security applies to the user, so changes of the rows that it hides would be lost";
            let remedy =
                grants::remedy(&self.settings.database.url, &grants::bypass_row_security(&self.settings.database.url));

            self.test.warning(&format!("table {}", table.name), JDBC_LOGIN.user, message, remedy);
        }
        Ok(())
    }
}
