import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Config, ConnectorSummary, CopyPlugin } from '../api/types';
import { UNWRAP } from '../plugins/step-descriptions';
import { toDraft, toPatch } from './draft';
import { initialSettings, suggestFor, suggestForSource, withUnwrap } from './suggestions';
import { allTablesPattern, isSubscribed, possibleWriters, readsTablesOf, topicChoices } from './topics';

const JSON_CONVERTER = 'org.apache.kafka.connect.json.JsonConverter';
const POSTGRES = 'io.debezium.connector.postgresql.PostgresConnector';
const strings = () => 'org.apache.kafka.connect.storage.StringConverter';

const CDC = { 'connector.class': POSTGRES, 'key.converter': JSON_CONVERTER, 'value.converter': JSON_CONVERTER };
const SINK = { 'connector.class': 'JdbcSink', topics: 'shop.public.staff', 'value.converter': JSON_CONVERTER };

const KEEP_NULL = { 'value.converter.replace.null.with.default': 'false' };

function served(className: string, fields: Partial<CopyPlugin>): CopyPlugin {
  const empty = { products: [], url_forms: [], settings: {}, copy_settings: {}, copy_effects: [] };
  return { classes: [className], namespace_field: null, ...empty, ...fields };
}

const copies = {
  sources: [
    served(POSTGRES, { settings: { 'post.processors': 'reselect' }, namespace_field: 'schema' }),
    served('example.LogSource', {
      copy_settings: { markers: 'true', 'value.converter': JSON_CONVERTER, 'value.converter.schemas.compress': 'true' },
      copy_effects: ['Send markers.'],
    }),
  ],
  targets: [
    served('io.confluent.connect.jdbc.JdbcSinkConnector', { copy_settings: { 'insert.mode': 'replicate' } }),
    served('example.LakeSink', { copy_settings: { merge: 'true' } }),
  ],
};

function suggested(sink: Config, source: Config, isNew = true) {
  const suggestion = suggestFor(toDraft(sink), { name: 'shop', config: toDraft(source) }, strings, { isNew, copies });
  return suggestion && toPatch(toDraft(sink), suggestion.draft);
}

test('a database connector starts with converters that keep schemas, unless the worker has a registry', () => {
  const settings = Object.fromEntries(initialSettings(POSTGRES, strings, copies));
  assert.deepEqual(settings, { ...settings, ...CDC, ...KEEP_NULL, 'post.processors': 'reselect' });
  assert.ok(!initialSettings(POSTGRES, () => 'io.confluent.connect.avro.AvroConverter', copies).has('value.converter'));
  assert.equal(initialSettings('FileStreamSink', strings, copies).size, 1);
});

test('a JDBC sink of change events is offered all that it needs to copy the table, and only once', () => {
  const changes = {
    'key.converter': JSON_CONVERTER,
    ...KEEP_NULL,
    'insert.mode': 'replicate',
    'table.name.format': `copy_\${source.schema}_\${source.table}`,
  };
  assert.deepEqual(suggested(SINK, CDC), changes);
  assert.equal(suggested({ ...SINK, ...changes }, CDC), undefined);
});

test('a source is offered the settings of a copy separately, and keeps its converter', () => {
  const json = initialSettings('LogSource', strings, copies);
  const offer = suggestForSource(json, copies);
  assert.ok(offer);
  assert.ok(offer.reasons.includes('Send markers.'));
  assert.deepEqual(toPatch(json, offer.draft), { markers: 'true', 'value.converter.schemas.compress': 'true' });
  assert.equal(suggestForSource(offer.draft, copies), undefined);

  const avro = initialSettings('LogSource', () => 'AvroConverter', copies);
  assert.deepEqual(toPatch(avro, suggestForSource(avro, copies)?.draft ?? avro), { markers: 'true' });
});

test('any target that the worker lists is offered its settings', () => {
  assert.deepEqual(suggested({ 'connector.class': 'LakeSink' }, { 'connector.class': 'LogSource' }), { merge: 'true' });
});

test('other sinks keep NULL too, and tables for unwrapped rows evolve', () => {
  const files = { 'connector.class': 'ObjectStoreSink' };
  assert.equal(suggested(files, CDC)?.['value.converter.replace.null.with.default'], 'false');
  assert.equal(suggested(SINK, { ...CDC, transforms: 'u', 'transforms.u.type': UNWRAP })?.['auto.evolve'], 'true');
});

test('an existing sink is offered nothing that changes what it writes', () => {
  assert.deepEqual(suggested(SINK, CDC, false), { 'key.converter': JSON_CONVERTER });
});

test('the choices of the user and the transformations of the source are respected', () => {
  const sink = { ...SINK, 'key.converter': 'JsonConverter', 'pk.mode': 'kafka', 'table.name.format': 'audit.staff' };
  const source = { ...CDC, transforms: 'u', 'transforms.u.type': UNWRAP };
  assert.deepEqual(suggested(sink, source), { ...KEEP_NULL, 'replace.null.with.default': 'false' });
});

test('a sink is offered the converters of any source', () => {
  const schemaless = { 'value.converter': JSON_CONVERTER, 'value.converter.schemas.enable': 'false' };
  assert.deepEqual(suggested({}, schemaless), schemaless);
  assert.deepEqual(suggested(schemaless, {}), { 'value.converter': null, 'value.converter.schemas.enable': null });
});

test('events are unwrapped before the other transformations, under a free alias', () => {
  assert.equal(withUnwrap(toDraft({ transforms: 'mask,unwrap' })).get('transforms'), 'unwrap2,mask,unwrap');
});

test('a topic is completed, or added to the list', () => {
  const values = (text: string) => topicChoices(text, ['b.x', 'a.x'], ['a.x', 'configs']).map(({ value }) => value);
  assert.deepEqual(values(''), ['a.x', 'b.x']);
  assert.deepEqual(values('a.x'), ['a.x,b.x']);
  assert.deepEqual(values('a.x, conf'), ['a.x,configs']);
  assert.deepEqual(values('new'), ['new,a.x', 'new,b.x']);
});

test('the source of a topic without records is looked for among the CDC sources', () => {
  const rows = [
    { name: 'sink', type: 'sink', class: 'S', topics: ['lines'] },
    { name: 'file', type: 'source', class: 'F', topics: ['lines'] },
    { name: 'cdc', type: 'source', class: POSTGRES, topics: [] },
  ] as ConnectorSummary[];
  const writers = (topic: string) => possibleWriters(rows, { topics: [topic] }, copies).map(({ name }) => name);
  assert.deepEqual([writers('lines'), writers('shop.public.empty')], [['file'], ['cdc']]);

  const source = toDraft({ 'topic.prefix': 'shop' });
  assert.ok(readsTablesOf(source, { topics: ['shop.public.empty'] }));
  assert.ok(!readsTablesOf(source, { topics: ['shopping.a.b'] }));

  const all = { topics: [], pattern: allTablesPattern(source) };
  assert.ok(readsTablesOf(source, all) && isSubscribed(all, 'shop.public.a'));
  assert.ok(!isSubscribed(all, 'shop.transaction') && !isSubscribed({ topics: [], pattern: '(' }, 'a'));
});
