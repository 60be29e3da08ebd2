import assert from 'node:assert/strict';
import { test } from 'node:test';
import { diffConfigs, diffLines, splitAtChange } from './config-diff';

test('added, removed and changed settings are listed by name', () => {
  assert.deepEqual(diffConfigs({ c: '1', b: '', same: 'x' }, { constructor: '', c: '2', same: 'x' }), [
    { name: 'b', before: '', after: null },
    { name: 'c', before: '1', after: '2' },
    { name: 'constructor', before: null, after: '' },
  ]);
});

test('whole words are highlighted', () => {
  assert.deepEqual(splitAtChange('1000', '500'), ['', '1000', '']);
  assert.deepEqual(splitAtChange('a:int32,b:int64,c', 'a:int32,b:int8,c'), ['a:int32,b:', 'int64', ',c']);
  assert.deepEqual(splitAtChange('a,a', 'a'), ['a', ',a', '']);
});

test("a transformation's change is shown with its class, and a changed secret is shown once", () => {
  const config = {
    password: '[hidden]',
    topics: 't',
    transforms: 'a',
    'transforms.a.spec': 'y',
    'transforms.a.type': 'Cast',
  };
  const changes = [
    { name: 'password', before: '[hidden]', after: '[hidden]' },
    { name: 'transforms.a.spec', before: 'x', after: 'y' },
  ];
  assert.deepEqual(
    diffLines(changes, config, false).map((line) => `${line.kind} ${line.name}`),
    [
      'secret password',
      'same transforms',
      'removed transforms.a.spec',
      'added transforms.a.spec',
      'same transforms.a.type',
    ],
  );
  assert.equal(diffLines(changes, config, true).length, 6);
});
