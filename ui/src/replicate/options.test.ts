import assert from 'node:assert/strict';
import { test } from 'node:test';
import { changedOptions, passwordHelp, toValues, withAddedTables } from './options';

test('an update omits unchanged options and custom settings, and sends an emptied option', () => {
  const original = toValues({ tables: 'a', exclude_columns: 'a.b', mask_columns: '' });
  const edited = { ...original, tables: ' a ', exclude_columns: '', mask_columns: 'a.c ' };

  assert.deepEqual(changedOptions(original, original), {});
  assert.deepEqual(changedOptions(original, edited), { exclude_columns: '', mask_columns: 'a.c' });
});

test('a permission stays withheld until the user grants it', () => {
  const original = toValues({ drop_in_target: false });

  assert.deepEqual(changedOptions(original, original), { drop_in_target: false });
  assert.deepEqual(changedOptions(original, toValues({})), { drop_in_target: true });
  assert.deepEqual(changedOptions(toValues({}), toValues({ alter_source: false })), { alter_source: false });
});

test('a copy asks for private topics only once', () => {
  const converted = toValues({ private_topics: true });

  assert.deepEqual(changedOptions(toValues({}), converted), { private_topics: true });
  assert.deepEqual(changedOptions(converted, converted), {});
});

test('an added table keeps the listed ones', () => {
  assert.equal(withAddedTables(toValues({ tables: 'a, b' }), ' c').tables, 'a, b,c');
  assert.equal(withAddedTables(toValues({ tables: 'a' }), '').tables, 'a');
  assert.equal(withAddedTables(toValues({}), 'c').tables, '');
});

test('the help says what the password means for the URL', () => {
  assert.match(passwordHelp('postgres://app@db/shop'), /^A password/);
  assert.match(passwordHelp('iceberg:/data/a@b'), /need none/);
  assert.match(passwordHelp('iceberg:https://catalog/api?warehouse=a@b'), /^A token/);
  assert.match(passwordHelp(' iceberg:https://app@catalog/api'), /^The OAuth secret/);
});
