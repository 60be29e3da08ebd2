import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { CopyPlugin } from '../api/types';
import { canBeManaged, changedOptions, passwordHelp, toValues } from './options';

function plugin(can_be_managed: boolean, ...url_forms: string[]): CopyPlugin {
  const empty = { classes: [], products: [], settings: {}, copy_settings: {}, copy_effects: [], namespace_field: null };
  return { ...empty, url_forms, can_be_managed };
}

test('a copy can be managed if the plugins of both URLs can', () => {
  const plugins = {
    sources: [plugin(true, 'postgres://HOST'), plugin(false, 'mysql://HOST')],
    targets: [plugin(true, 'mysql://HOST', 'sqlite:/PATH'), plugin(false, 'other://HOST')],
  };

  for (const [source, target, expected] of [
    ['', '', true],
    ['postgresql://a/b', 'sqlite:/c', true],
    ['postgres://a/b', 'mysql://c/d', true],
    [' jdbc:MySQL://a/b', '', false],
    ['postgres://a/b', 'other://c', false],
  ] as const) {
    assert.equal(canBeManaged(plugins, source, target), expected, `${source} to ${target}`);
  }
  assert.equal(canBeManaged({ sources: [], targets: [] }, '', ''), false);
});

test('an update omits unchanged options and custom settings, and sends an emptied option', () => {
  const original = toValues({ managed: false, tables: 'a', exclude_columns: 'a.b', mask_columns: '' });
  const edited = { ...original, managed: true, tables: ' a ', exclude_columns: '', mask_columns: 'a.c ' };

  assert.deepEqual(changedOptions(original, original), {});
  assert.deepEqual(changedOptions(original, edited), { managed: true, exclude_columns: '', mask_columns: 'a.c' });
});

test('only a managed copy asks for private topics, and only once', () => {
  const original = toValues({});
  const converted = toValues({ managed: true, private_topics: true });

  assert.deepEqual(changedOptions(original, converted), { managed: true, private_topics: true });
  assert.deepEqual(changedOptions(original, { ...converted, managed: false }), {});
  assert.deepEqual(changedOptions(converted, converted), {});
});

test('the help says what the password means for the URL', () => {
  assert.match(passwordHelp('postgres://app@db/shop'), /^A password/);
  assert.match(passwordHelp('iceberg:/data/a@b'), /need none/);
  assert.match(passwordHelp('iceberg:https://catalog/api?warehouse=a@b'), /^A token/);
  assert.match(passwordHelp(' iceberg:https://app@catalog/api'), /^The OAuth secret/);
});
