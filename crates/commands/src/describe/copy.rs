//! Describes a database copy as a whole.

use anyhow::Result;
use connect_client::Client;
use connect_rest_model::{ConnectorHealth, CopyAge, CopyDetails, Health, TableList, TableView};
use serde::Serialize;

use super::{TABLES_MAX, copy_line, facts, fetch_copy_age, next_step, sections, title, traces};
use crate::{Line, Style, Table, cluster, copies, tables, view};

#[derive(Serialize)]
pub(super) struct CopyDescription {
    #[serde(flatten)]
    details: CopyDetails,
    /// The worse health of the two connectors. A copy that lacks one has failed.
    health: Health,
    age: Option<CopyAge>,
    pub connectors: Vec<ConnectorHealth>,
    tables: Vec<TableView>,
    time_ms: i64,
}

impl CopyDescription {
    pub fn fetch(client: &Client, name: &str) -> Result<Self> {
        let details: CopyDetails = client.get(&["replications", name])?;
        let TableList { tables, time_ms, .. } = client.get(&["replications", name, "tables"])?;
        let age = fetch_copy_age(client, &details.summary.sink)?;

        let mut connectors = Vec::new();
        for connector in details.summary.connectors() {
            connectors.push(cluster::connector(client, connector)?.0);
        }

        let worst = Health::ALL.into_iter().find(|health| connectors.iter().any(|it| it.summary.health == *health));
        let health = worst.filter(|_| details.summary.missing_connector.is_none()).unwrap_or(Health::Failed);

        Ok(CopyDescription { details, health, age, connectors, tables, time_ms })
    }

    pub fn lines(&self, with_traces: bool) -> Vec<Line> {
        let copy = &self.details.summary;
        let problem = copies::incompleteness(copy).map(|problem| format!(": {problem}")).unwrap_or_default();
        let name = Line::new().styled(Style::Bold, &copy.name).plain(": ");

        let mut head = vec![name.append(view::health_label(self.health)).plain(problem)];
        head.extend(self.age.as_ref().map(copy_line));

        let mut parts = vec![head, self.options().lines()];
        for connector in &self.connectors {
            let mut lines = vec![title(connector), facts(&connector.summary).into()];
            lines.extend(next_step(connector).into_iter().filter(|_| !self.details.is_promoted));
            lines.extend(if with_traces { traces(connector) } else { Vec::new() });
            parts.push(lines);
        }

        parts.push(tables::lines(&copy.name, &self.tables, self.time_ms, TABLES_MAX));
        sections(parts)
    }

    fn options(&self) -> Table {
        let CopyDetails { summary, source_database, target_database, options, is_hiding_pending, is_promoted } =
            &self.details;

        let if_absent = if summary.missing_connector.is_some() { "" } else { "see the connectors' settings" };
        let tables = options.tables.as_deref().map(|list| if list.is_empty() { "all" } else { list });

        let yes_or_no = |is_granted| if is_granted { "yes" } else { "no" };
        let rows = [
            ("Source:", Some(source_database.as_str())),
            ("Target:", Some(target_database.as_str())),
            ("May alter the source:", Some(options.alter_source.map_or("", yes_or_no))),
            ("May drop in the target:", Some(options.drop_in_target.map_or("", yes_or_no))),
            ("Taken over:", Some(options.take_over.as_deref().unwrap_or_default())),
            ("Topics:", Some(if summary.has_private_topics { "private, with blocks of rows" } else { "" })),
            ("Promoted:", Some(if *is_promoted { "yes; end the copy with `delete`" } else { "" })),
            ("Tables:", tables),
            ("Excluded tables:", options.exclude_tables.as_deref()),
            ("Excluded columns:", options.exclude_columns.as_deref()),
            ("Masked columns:", options.mask_columns.as_deref()),
            (
                "Pending:",
                Some(if *is_hiding_pending { "the target may still have values that are now hidden" } else { "" }),
            ),
            ("Target schema:", options.target_schema.as_deref()),
        ];

        let mut table = Table::new(&[]);
        for (label, value) in rows {
            let value = value.unwrap_or(if_absent);
            if !value.is_empty() {
                table.row([label, value]);
            }
        }
        table
    }
}
