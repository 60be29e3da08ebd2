import assert from 'node:assert/strict';
import { test } from 'node:test';
import { href, parseRoute, splitFragment } from './routes';

test('a connector name survives the round trip through a link', () => {
  for (const name of ['orders', 'a/b', 'a?b=c#d', '100%', 'ü <b>', 'edit', '%2F']) {
    assert.deepEqual(parseRoute(href.connector(name)), { view: 'connector', name, tab: 'overview' });
    assert.deepEqual(parseRoute(href.connector(name, 'history', { version: 2 })), {
      view: 'connector',
      name,
      tab: 'history',
    });
    assert.deepEqual(parseRoute(href.edit(name)), { view: 'edit', name });
    assert.deepEqual(parseRoute(href.copy(name)), { view: 'copy', name });
    assert.equal(splitFragment(href.overview({ q: name }))[1].get('q'), name);
  }
});

test('the overview is the first view', () => {
  for (const fragment of ['', '#', '#/', '#/?q=a', '#/connectors']) assert.equal(parseRoute(fragment).view, 'overview');
});

test('unknown and malformed fragments are not found', () => {
  for (const fragment of ['#/nothing', '#/connectors/%', '#/connectors/a/nothing', '#/workers/a', '#/plugins/a/b']) {
    assert.equal(parseRoute(fragment).view, 'not-found', fragment);
  }
});
