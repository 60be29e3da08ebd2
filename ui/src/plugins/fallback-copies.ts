// Stands in for `GET /replications/plugins`, which an older worker does not have and a proxy may not allow.

import type { Config, CopyPlugin, CopyPlugins } from '../api/types';
import { JDBC_SINKS } from './jobs';

const ANY_SOURCE = {
  'skipped.operations': 'none',
  'column.propagate.source.type': '.*',
  // A truncation is ordered only within a partition.
  'topic.creation.default.partitions': '1',
  'topic.creation.default.replication.factor': '-1',
};

const POSTGRES = {
  ...ANY_SOURCE,
  'publication.autocreate.mode': 'filtered',
  'publication.skip.keyless.tables': 'true',
  'publish.via.partition.root': 'true',
  'include.unknown.datatypes': 'true',
  'interval.handling.mode': 'string',
  'post.processors': 'reselect',
  'post.processors.reselect.type': 'io.debezium.processors.reselect.ReselectColumnsPostProcessor',
  'post.processors.reselect.reselect.null.values': 'false',
};

const BINLOG = { ...ANY_SOURCE, 'bigint.unsigned.handling.mode': 'precise', 'enable.time.adjuster': 'false' };

function plugin(classes: string[], products: string[], settings: Config = {}): CopyPlugin {
  return {
    classes,
    products,
    url_forms: products.map(urlForm),
    settings,
    copy_settings: {},
    copy_effects: [],
    namespace_field: null,
    can_be_managed: false,
  };
}

function urlForm(product: string): string {
  return product === 'SQLite' ? 'sqlite:/PATH' : `${product.toLowerCase()}://USER@HOST:PORT/DATABASE`;
}

/** The settings that the form had in version 0.4. Without them, a new source would lose data. */
export const FALLBACK_COPY_PLUGINS: CopyPlugins = {
  sources: [
    {
      ...plugin(['io.debezium.connector.postgresql.PostgresConnector'], ['PostgreSQL'], POSTGRES),
      namespace_field: 'schema',
    },
    plugin(['io.debezium.connector.mysql.MySqlConnector'], ['MySQL'], BINLOG),
    plugin(['io.debezium.connector.mariadb.MariaDbConnector'], ['MariaDB'], BINLOG),
  ],
  targets: [plugin(JDBC_SINKS, ['PostgreSQL', 'MySQL', 'MariaDB', 'SQLite'])],
  supports_private_topics: false,
};
