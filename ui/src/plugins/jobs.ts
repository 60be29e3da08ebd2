// Describes what the installed connector plugins are for. Several classes can do the same job.

import type { PluginInfo } from '../api/types';
import { pluginLabel, simpleClassName } from '../format';
import { matcher } from '../search';

export type Direction = 'source' | 'sink';

interface Description {
  title: string;
  description: string;
  /** Further words that a search should find. */
  keywords?: string;
}

interface KnownJob extends Description {
  /** The preferred one first. */
  classes: string[];
}

export interface Job extends Description {
  /** The installed classes, the preferred one first. */
  classes: [string, ...string[]];
  /** The installed versions of the preferred class. */
  versions: string[];
}

export const JDBC_SOURCES = [
  'io.confluent.connect.jdbc.JdbcSourceConnector',
  'io.aiven.connect.jdbc.JdbcSourceConnector',
];
export const JDBC_SINKS = ['io.confluent.connect.jdbc.JdbcSinkConnector', 'io.aiven.connect.jdbc.JdbcSinkConnector'];

const MIRROR = 'org.apache.kafka.connect.mirror';
const TEST_PACKAGE = 'org.apache.kafka.connect.tools.';
const CDC_KEYWORDS = 'change data capture debezium database replication';
const STORE_KEYWORDS = 'amazon aws google cloud storage minio hadoop bucket archive data lake';

const KNOWN_JOBS: KnownJob[] = [
  {
    title: 'PostgreSQL CDC source',
    description: 'Copies the rows of PostgreSQL tables, and then streams every insert, update and delete.',
    keywords: `${CDC_KEYWORDS} wal logical`,
    classes: ['io.debezium.connector.postgresql.PostgresConnector'],
  },
  {
    title: 'MySQL and MariaDB CDC source',
    description: 'Copies the rows of MySQL or MariaDB tables, and then streams every insert, update and delete.',
    keywords: `${CDC_KEYWORDS} binlog binary log`,
    classes: ['connect.node.MySqlCdcSourceConnector'],
  },
  {
    title: 'JDBC source',
    description: 'Polls PostgreSQL, MySQL, MariaDB or SQLite for new and updated rows. It does not see deletes.',
    keywords: 'database table query',
    classes: JDBC_SOURCES,
  },
  {
    title: 'JDBC sink',
    description: 'Inserts, updates and deletes rows in PostgreSQL, MySQL, MariaDB or SQLite tables.',
    keywords: 'database upsert',
    classes: JDBC_SINKS,
  },
  {
    title: 'Iceberg copy sink',
    description: 'Keeps Iceberg tables equal to the tables of a CDC source, in a directory or a REST catalog.',
    keywords: 'apache data lake lakehouse warehouse parquet upsert analytics duckdb spark',
    classes: ['connect.node.IcebergCopySinkConnector'],
  },
  {
    title: 'Object store source',
    description: 'Loads JSON, CSV, Avro or Parquet files from S3, GCS, Azure Blob Storage, HDFS or a directory.',
    keywords: `${STORE_KEYWORDS} restore`,
    classes: ['connect.node.ObjectStoreSourceConnector'],
  },
  {
    title: 'Object store sink',
    description: 'Writes JSON, CSV, Avro or Parquet files to S3, GCS, Azure Blob Storage, HDFS or a directory.',
    keywords: `${STORE_KEYWORDS} backup`,
    classes: [
      'connect.node.ObjectStoreSinkConnector',
      'io.confluent.connect.s3.S3SinkConnector',
      'io.aiven.kafka.connect.s3.AivenKafkaConnectS3SinkConnector',
      'io.confluent.connect.gcs.GcsSinkConnector',
      'io.confluent.connect.azure.blob.AzureBlobStorageSinkConnector',
      'io.confluent.connect.hdfs.HdfsSinkConnector',
      'io.confluent.connect.hdfs3.Hdfs3SinkConnector',
    ],
  },
  {
    title: 'File source',
    description: 'Reads one text file line by line, and follows it as it grows.',
    keywords: 'tail log',
    classes: ['org.apache.kafka.connect.file.FileStreamSourceConnector'],
  },
  {
    title: 'File sink',
    description: 'Appends the value of each record to a text file.',
    classes: ['org.apache.kafka.connect.file.FileStreamSinkConnector'],
  },
  {
    title: 'Directory source',
    description: 'Reads the text files in a directory line by line, with several tasks.',
    keywords: 'folder tail logs',
    classes: ['connect.node.DirectorySourceConnector'],
  },
  {
    title: 'Datagen source',
    description: 'Generates sample records, such as orders or clicks. It needs no other system.',
    keywords: 'demo test data generator',
    classes: ['connect.node.DatagenSourceConnector'],
  },
  {
    title: 'MirrorMaker topics',
    description: 'Copies topics from another Kafka cluster.',
    keywords: 'mm2 replication',
    classes: [`${MIRROR}.MirrorSourceConnector`],
  },
  {
    title: 'MirrorMaker checkpoints',
    description: 'Translates the offsets of consumer groups, so that they can move to the copied topics.',
    keywords: 'mm2 replication failover',
    classes: [`${MIRROR}.MirrorCheckpointConnector`],
  },
  {
    title: 'MirrorMaker heartbeats',
    description: 'Writes a record per second, which shows whether the replication between clusters works.',
    keywords: 'mm2',
    classes: [`${MIRROR}.MirrorHeartbeatConnector`],
  },
];

/** Returns whether a class is one of Debezium's sources, whose records are change events. */
export function isCdcSource(className: string): boolean {
  return /^io\.debezium\.connector\.(?!jdbc\.)(?!.*Sink)/.test(className);
}

/** Returns whether a configuration's `connector.class`, which may be an alias, names one of the classes. */
export function isOneOf(className: string, classes: string[]): boolean {
  return classes.some(
    (each) => each === className || [className, `${className}Connector`].includes(simpleClassName(each)),
  );
}

/** Describes a plugin that is known only by its class. */
function describeClass(className: string, direction: Direction): Description {
  const system = pluginLabel(className);
  if (className.startsWith(TEST_PACKAGE)) {
    return { title: `${system} ${direction}`, description: 'A plugin for testing Kafka Connect itself.' };
  }
  if (isCdcSource(className)) {
    const description = `Streams every insert, update and delete from ${system}, with Debezium.`;
    return { title: `${system} CDC source`, description, keywords: CDC_KEYWORDS };
  }
  // The vendor tells it from a built-in plugin for the same system.
  const vendor = /^[a-z]{2,3}\.(?:github\.)?(\w+)\./.exec(className)?.[1];
  return {
    title: `${system} ${direction}${vendor ? ` (${vendor})` : ''}`,
    description: direction === 'source' ? `Reads from ${system} into Kafka.` : `Writes from Kafka to ${system}.`,
  };
}

/** Returns the jobs that the installed plugins of one direction can do, ordered by title. */
export function jobsOf(plugins: PluginInfo[], direction: Direction): Job[] {
  const ofDirection = plugins.filter((plugin) => plugin.type === direction);
  const installed = new Set(ofDirection.map((plugin) => plugin.class));
  const others = [...installed]
    .filter((className) => !KNOWN_JOBS.some(({ classes }) => classes.includes(className)))
    .map((className) => ({ ...describeClass(className, direction), classes: [className] }));

  const jobs = [...KNOWN_JOBS, ...others].flatMap((job): Job[] => {
    const [preferred, ...rest] = job.classes.filter((className) => installed.has(className));
    const versions = ofDirection.filter((plugin) => plugin.class === preferred).flatMap(({ version }) => version ?? []);
    return preferred === undefined ? [] : [{ ...job, classes: [preferred, ...rest], versions }];
  });
  return jobs.sort((a, b) => a.title.localeCompare(b.title));
}

/** Returns the jobs that match a search. Kafka's test plugins appear only if the search starts to spell their name. */
export function findJobs(jobs: Job[], query: string): Job[] {
  const matches = matcher(query);
  const isNamed = (className: string) =>
    query.toLowerCase().includes(simpleClassName(className).slice(0, 4).toLowerCase());
  return jobs
    .filter(({ classes: [preferred] }) => !preferred.startsWith(TEST_PACKAGE) || isNamed(preferred))
    .filter(({ title, description, keywords = '', classes }) => matches(title, description, keywords, ...classes));
}
