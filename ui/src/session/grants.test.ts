import assert from 'node:assert/strict';
import { test } from 'node:test';
import { globToRegExp, permissionsOf } from './grants';

test('patterns match like those of the access file', () => {
  const cases: [glob: string, matching: string[], others: string[]][] = [
    ['shop-*', ['shop-', 'shop-a/b', 'shop-\n'], ['my-shop-a', 'Shop-a', 'shop']],
    ['a.b?', ['a.bc'], ['axbc', 'a.b']],
    ['[a-c]x[!0-9]', ['bxy'], ['dxy', 'bx1']],
    ['{shop,web}-*', ['web-a', 'shop-a'], ['shop', 'crm-a']],
    ['a\\*(b)+', ['a*(b)+'], ['ax(b)+', 'a*b']],
  ];
  for (const [glob, matching, others] of cases) {
    assert.deepEqual(
      [...matching, ...others].filter((name) => globToRegExp(glob).test(name)),
      matching,
      glob,
    );
  }
});

test('the highest matching role counts, and records need their own grant', () => {
  const { role, can, canSeeRecords } = permissionsOf([
    { role: 'operate', pattern: 'shop-*', records: true },
    { role: 'view', pattern: '*', records: false },
  ]);
  assert.equal(role, 'operate');
  assert.deepEqual([can('operate', 'shop-a'), can('operate', 'web'), can('view', 'web')], [true, false, true]);
  assert.deepEqual([can('operate'), can('edit')], [true, false]);
  assert.deepEqual([canSeeRecords('shop-a'), canSeeRecords('web')], [true, false]);
  assert.equal(permissionsOf([]).role, null);
});
