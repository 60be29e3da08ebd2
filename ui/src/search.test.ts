import assert from 'node:assert/strict';
import { test } from 'node:test';
import { matcher, searchByName } from './search';

test('every word must occur in one of the texts', () => {
  assert.ok(matcher(' SHOP  jdbc ')('shop-orders', 'JdbcSink'));
  assert.ok(!matcher('shop s3')('shop-orders', 'JdbcSink'));
  assert.ok(!matcher('.*')('shop'));
});

test('an exact name comes first, and then prefixes', () => {
  const items = ['my-orders', 'orders-sink', 'Orders', 'users'].map((name) => ({ name }));
  assert.deepEqual(
    searchByName(items, 'orders').map((item) => item.name),
    ['Orders', 'orders-sink', 'my-orders'],
  );
});
