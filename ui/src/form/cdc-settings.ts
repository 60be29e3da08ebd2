// The settings with which change data capture keeps all data, where the defaults of the plugins do not.

import type { Config } from '../api/types';
import { isCdcSource, isOneOf } from '../plugins/jobs';

export const POSTGRES_SOURCE = 'io.debezium.connector.postgresql.PostgresConnector';
const BINLOG_SOURCES = ['io.debezium.connector.mysql.MySqlConnector', 'io.debezium.connector.mariadb.MariaDbConnector'];

const ANY_SOURCE = {
  'skipped.operations': 'none',
  'column.propagate.source.type': '.*',
  // A truncation is ordered only within a partition.
  'topic.creation.default.partitions': '1',
  'topic.creation.default.replication.factor': '-1',
};

const POSTGRES = {
  'publication.autocreate.mode': 'filtered',
  'publication.skip.keyless.tables': 'true',
  'publish.via.partition.root': 'true',
  'include.unknown.datatypes': 'true',
  'interval.handling.mode': 'string',
  'post.processors': 'reselect',
  'post.processors.reselect.type': 'io.debezium.processors.reselect.ReselectColumnsPostProcessor',
  'post.processors.reselect.reselect.null.values': 'false',
};

const BINLOG = { 'bigint.unsigned.handling.mode': 'precise', 'enable.time.adjuster': 'false' };

export function captureSettings(className: string): Config {
  if (!isCdcSource(className)) return {};
  if (isOneOf(className, [POSTGRES_SOURCE])) return { ...ANY_SOURCE, ...POSTGRES };
  return isOneOf(className, BINLOG_SOURCES) ? { ...ANY_SOURCE, ...BINLOG } : {};
}

/** Returns the setting that stops a value converter from replacing NULL with the column's default. */
export function keepNullSettings(converter: string): Config {
  if (/(^|\.)Json(Converter)?$/.test(converter)) return { 'value.converter.replace.null.with.default': 'false' };

  const isRegistry = /(Avro|Protobuf|JsonSchema)Converter$/.test(converter);
  return isRegistry ? { 'value.converter.ignore.default.for.nullables': 'true' } : {};
}
