// Proposes the settings that make a connector fit the other end of its pipeline.

import type { Config, CopyPlugin, CopyPlugins } from '../api/types';
import { simpleClassName } from '../format';
import { findCopyPlugin, writesChangeEvents } from '../plugins/copies';
import { isOneOf, JDBC_SINKS, JDBC_SOURCES } from '../plugins/jobs';
import { UNWRAP } from '../plugins/step-descriptions';
import { addStep, aliasesOf, suggestAlias } from './chain';
import { type Draft, withSetting, withSettingsFrom } from './draft';

const JSON_CONVERTER = 'org.apache.kafka.connect.json.JsonConverter';
const CONVERTERS = ['key.converter', 'value.converter'];

/** The converters that keep schemas in a registry. */
const REGISTRY_CONVERTER = /(Avro|Protobuf|JsonSchema)(Kafka)?Converter$/;

/** Returns the worker's converter for a setting such as `value.converter`, if it is known. */
export type DefaultConverter = (setting: string) => string | undefined;

/** A source that writes to a sink's topics. */
export interface Writer {
  name: string;
  config: Draft;
}

export interface Suggestion {
  reasons: string[];
  /** The draft with the suggested settings. */
  draft: Draft;
}

/** Returns the converters that have to keep schemas. Only a sink's writer says what its keys are like. */
export function convertersWithSchemas(className: string, copies: CopyPlugins): string[] {
  if (writesChangeEvents(copies.sources, className)) return CONVERTERS;

  const hasTables = isOneOf(className, [...JDBC_SOURCES, ...JDBC_SINKS]) || findCopyPlugin(copies.targets, className);
  return hasTables ? ['value.converter'] : [];
}

/**
 * Returns the settings that a new connector starts with. Rows that a source has written without their schema cannot be
 * read back into a table, and a snapshot is not repeated.
 */
export function initialSettings(className: string, defaultConverter: DefaultConverter, copies: CopyPlugins): Draft {
  const unfit = convertersWithSchemas(className, copies).filter(
    (name) => !REGISTRY_CONVERTER.test(defaultConverter(name) ?? ''),
  );
  const draft = new Map([['connector.class', className], ...unfit.map((name) => [name, JSON_CONVERTER] as const)]);

  const exact = writesChangeEvents(copies.sources, className) ? withNullKept(draft) : draft;
  const plugin = findCopyPlugin([...copies.sources, ...copies.targets], className);
  return withDefaults(exact, plugin?.settings ?? {});
}

/** Adds the settings that the user has not chosen. */
function withDefaults(draft: Draft, settings: Config): Draft {
  const missing = Object.entries(settings).filter(([name]) => !draft.has(name));
  return missing.reduce((result, [name, value]) => withSetting(result, name, value), draft);
}

/** The draft keeps its converters, and gets no settings that are meant for other ones. */
function withCopySettings(draft: Draft, plugin: CopyPlugin | undefined): Draft {
  const settings = plugin?.copy_settings ?? {};
  const replaced = CONVERTERS.filter((name) => converterName(draft.get(name)) !== converterName(settings[name]));
  const fitting = Object.entries(settings).filter(([name]) => !replaced.some((prefix) => name.startsWith(prefix)));

  return withDefaults(draft, Object.fromEntries(fitting));
}

function converterName(className = ''): string {
  return simpleClassName(className).replace(/Converter$/, '');
}

/** Returns the setting that stops a value converter from replacing NULL with the column's default. */
function keepNullSettings(converter: string): Config {
  if (/(^|\.)Json(Converter)?$/.test(converter)) return { 'value.converter.replace.null.with.default': 'false' };

  const isRegistry = /(Avro|Protobuf|JsonSchema)Converter$/.test(converter);
  return isRegistry ? { 'value.converter.ignore.default.for.nullables': 'true' } : {};
}

/** A connector that uses the worker's converter cannot change its settings. The connection test warns about that. */
function withNullKept(draft: Draft): Draft {
  return withDefaults(draft, keepNullSettings(draft.get('value.converter') ?? ''));
}

export function hasUnwrap(config: Draft): boolean {
  const types = aliasesOf(config, 'transforms').map((alias) => config.get(`transforms.${alias}.type`) ?? '');
  return types.some((type) => simpleClassName(type) === simpleClassName(UNWRAP));
}

/** Adds `ExtractNewRecordState` as the first transformation, because the others then see the row. */
export function withUnwrap(draft: Draft): Draft {
  const others = aliasesOf(draft, 'transforms');
  const alias = suggestAlias('unwrap', others);
  const added = withSetting(addStep(draft, 'transforms', alias, UNWRAP), 'transforms', [alias, ...others].join(','));

  return withSetting(added, `transforms.${alias}.replace.null.with.default`, 'false');
}

function withConvertersOf(writer: Draft, draft: Draft, defaultConverter: DefaultConverter): Draft {
  const formatOf = (config: Draft, converter: string) => {
    const className = config.get(converter) ?? defaultConverter(converter) ?? '';
    const hasSchemas = config.get(`${converter}.schemas.enable`)?.toLowerCase() !== 'false';
    return `${converterName(className)} ${hasSchemas}`;
  };
  // The worker's converter would turn a NULL that the source has kept into the column's default.
  const losesNull = (converter: string) =>
    !draft.has(converter) &&
    Object.keys(keepNullSettings(writer.get(converter) ?? '')).some((name) => writer.has(name));
  const different = CONVERTERS.filter(
    (converter) => formatOf(writer, converter) !== formatOf(draft, converter) || losesNull(converter),
  );
  const names = [...writer.keys(), ...draft.keys()].filter((name) =>
    different.some((converter) => name === converter || name.startsWith(`${converter}.`)),
  );
  return withSettingsFrom(draft, writer, names);
}

/** Adds what a sink needs to keep a copy of a table. It changes nothing that the user has chosen. */
function withTableCopy(writer: Draft, draft: Draft, copies: CopyPlugins): Draft {
  const className = draft.get('connector.class') ?? '';
  const copying = withCopySettings(draft, findCopyPlugin(copies.targets, className));
  if (!isOneOf(className, JDBC_SINKS)) return copying;

  // A JDBC sink also has modes for plain rows.
  const isKeyed = (draft.get('pk.mode') ?? 'record_key') === 'record_key';
  const isNamed = draft.has('table.name.format') || draft.has('topics.to.tables.mapping');
  const mode = draft.get('insert.mode');
  const hasRows = hasUnwrap(writer) || hasUnwrap(draft);

  if (mode === 'replicate' || (mode === undefined && isKeyed && !hasRows)) {
    const replicating = withDefaults(copying, { 'insert.mode': 'replicate' });
    const isChosen = isNamed || mode !== undefined;
    return isChosen ? replicating : withSetting(replicating, 'table.name.format', copyNameFormat(writer, copies));
  }

  const isAppending = (mode ?? 'upsert') !== 'upsert';
  return withDefaults(hasRows ? draft : withUnwrap(draft), {
    'replace.null.with.default': 'false',
    ...(isKeyed && { 'insert.mode': 'upsert' }),
    ...(!isAppending && { 'pk.mode': 'record_key' }),
    ...(isKeyed && !isAppending && { 'delete.enabled': 'true' }),
    // A dot in the topic would separate a schema from the table.
    ...(!isNamed && { 'auto.create': 'true', 'auto.evolve': 'true', 'table.name.normalize': 'true' }),
  });
}

/** Returns a name that differs from the captured table's name, in case the sink writes to the same database. */
function copyNameFormat(writer: Draft, copies: CopyPlugins): string {
  const prefix = (writer.get('topic.prefix') ?? 'copy').replace(/\W/g, '_');
  const namespace = findCopyPlugin(copies.sources, writer.get('connector.class'))?.namespace_field ?? 'db';

  return `${prefix}_\${source.${namespace}}_\${source.table}`;
}

/**
 * Returns the settings with which a sink would fit the source that writes its topics, unless it already has them. An
 * existing sink only gets converters, because the other settings would change its table, or delete rows from it.
 */
export function suggestFor(
  draft: Draft,
  writer: Writer,
  defaultConverter: DefaultConverter,
  { isNew, copies }: { isNew: boolean; copies: CopyPlugins },
): Suggestion | undefined {
  const converted = withConvertersOf(writer.config, draft, defaultConverter);
  const readsChanges = isNew && writesChangeEvents(copies.sources, writer.config.get('connector.class'));
  const exact = readsChanges ? withNullKept(converted) : converted;
  const complete = readsChanges ? withTableCopy(writer.config, exact, copies) : exact;

  const target = findCopyPlugin(copies.targets, draft.get('connector.class'));
  const becomesCopy = withCopySettings(exact, target) !== exact && withCopySettings(complete, target) === complete;

  const reasons = [
    converted !== draft && `Read the records with the converters that ${writer.name} writes them with.`,
    exact !== converted && 'Keep NULL in columns that have a default.',
    complete !== exact && `Keep a copy of each table that ${writer.name} captures, with its updates and deletes.`,
    ...(target && becomesCopy ? target.copy_effects : []),
  ].filter((reason) => reason !== false);
  return reasons.length > 0 ? { reasons, draft: complete } : undefined;
}

/** Offers a new source the settings that suit only the sink of a copy, unless it already has them. */
export function suggestForSource(draft: Draft, copies: CopyPlugins): Suggestion | undefined {
  const source = findCopyPlugin(copies.sources, draft.get('connector.class'));
  const complete = withCopySettings(draft, source);
  if (!source || complete === draft) return undefined;

  const scope = 'Use these if the topics are read only by built-in sinks that keep a copy of the tables.';
  return { reasons: [scope, ...source.copy_effects], draft: complete };
}
