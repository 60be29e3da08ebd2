import assert from 'node:assert/strict';
import { test } from 'node:test';
import { visible, visibleLines } from './visible';

test('control and bidirectional characters are escaped', () => {
  assert.equal(visible('a\u202eb\u001b[0m\u0085\n\u2066'), 'a\\u202eb\\u001b[0m\\u0085\\n\\u2066');
  assert.equal(visibleLines('a\n\tb\r\u200f'), 'a\n\tb\\r\\u200f');
});

test('other scripts and emoji are left alone', () => {
  const text = 'שלום 注文 👩\u200d💻 <b>';
  assert.equal(visible(text), text);
});
