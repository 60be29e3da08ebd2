import assert from 'node:assert/strict';
import { test } from 'node:test';
import { addStep, aliasError, moveStep, removeStep, suggestAlias } from './chain';
import { rebase, toDraft, toPatch } from './draft';
import { findLocalErrors } from './local-errors';

test('a patch has only the changed settings, so hidden secrets stay out of it', () => {
  const stored = toDraft({ password: '[hidden]', size: '1', old: 'x', constructor: 'a' });
  const draft = toDraft({ password: '[hidden]', size: '2', empty: '' });
  assert.deepEqual(toPatch(stored, draft), { size: '2', old: null, empty: '', constructor: null });
});

test('rebasing keeps the edits of both sides, and names the conflicts', () => {
  const stored = toDraft({ mine: '1', theirs: '1', both: '1', same: '1', removed: '1', password: '[hidden]' });
  const draft = toDraft({ mine: '2', theirs: '1', both: '2', same: '2', password: 'new' });
  const newer = toDraft({ mine: '1', theirs: '3', both: '3', same: '2', removed: '3', password: '[hidden]' });
  const rebased = rebase(stored, draft, newer, ['password']);
  assert.deepEqual(rebased.draft, toDraft({ mine: '2', theirs: '3', both: '2', same: '2', password: 'new' }));
  assert.deepEqual(rebased.conflicts, ['both', 'password', 'removed']);
  assert.deepEqual(rebase(stored, draft, newer, []).conflicts, ['both', 'removed']);
});

test('removing a step keeps the settings of a step whose alias begins with the same text', () => {
  const rest = { 'transforms.a.b.type': 'B', 'transforms.ab.type': 'C' };
  const draft = toDraft({ transforms: 'a, a.b,ab', 'transforms.a.type': 'A', 'transforms.a.field': 'f', ...rest });
  assert.deepEqual(removeStep(draft, 'transforms', 'a'), toDraft({ transforms: 'a.b,ab', ...rest }));
  assert.equal(removeStep(addStep(new Map(), 'predicates', 'p', 'P'), 'predicates', 'p').size, 0);
});

test('steps move within the list', () => {
  const order = (alias: string, by: -1 | 1) =>
    moveStep(toDraft({ transforms: 'a,b,c' }), 'transforms', alias, by).get('transforms');
  assert.deepEqual(
    [order('b', -1), order('b', 1), order('a', -1), order('c', 1)],
    ['b,a,c', 'a,c,b', 'a,b,c', 'a,b,c'],
  );
});

test('aliases are unique and have no separators', () => {
  assert.equal(suggestAlias('org.apache.MaskField$Value', ['maskField', 'maskField2']), 'maskField3');
  assert.equal(aliasError('mask', ['cast']), undefined);
  for (const alias of ['', 'a,b', 'a b', 'a.b', 'cast']) assert.ok(aliasError(alias, ['cast']), alias);
});

function localErrors(
  stored: Record<string, string> | null,
  loaded: Record<string, string>,
  edits: Record<string, string> = {},
) {
  const base = { name: 'shop-a', 'connector.class': 'C' };
  return findLocalErrors({
    stored: toDraft(stored ? { ...base, ...stored } : {}),
    loaded: toDraft({ ...base, ...loaded }),
    draft: toDraft({ ...base, ...loaded, ...edits }),
    existingNames: new Set(['shop-old']),
    isNameAllowed: edits.name !== 'web',
  });
}

test('a placeholder is an error only if it would be sent', () => {
  const config = { password: '[hidden]', url: 'db://ann:[hidden]@a' };
  assert.equal(localErrors(config, config, { 'transforms.m.replacement': '[hidden]' }).size, 0);
  assert.deepEqual([...localErrors(config, config, { url: 'db://ann:[hidden]@b' }).keys()], ['url']);
  assert.deepEqual([...localErrors(null, config).keys()], ['password', 'url']);
  const pasted = { name: 'shop-b', url: config.url, remark: 'not [hidden] at all' };
  assert.deepEqual([...localErrors(null, {}, pasted).keys()], ['url']);
});

test('a new name must be free and permitted, and a stored name must stay', () => {
  const error = (name: string) => localErrors(null, {}, { name }).get('name') ?? '';
  assert.equal(error('shop-b'), '');
  assert.match(error(''), /Enter a name/);
  assert.match(error('shop-old'), /already exists/);
  assert.match(error('shop-old '), /spaces/);
  assert.match(error('web'), /role/);
  assert.match(localErrors({}, {}, { name: 'shop-b' }).get('name') ?? '', /cannot be renamed/);
});

test('a transformation whose predicate was removed is an error, and does not apply to every record', () => {
  const config = { transforms: 'drop', 'transforms.drop.predicate': 'old', predicates: 'old' };
  assert.equal(localErrors(config, config).size, 0);
  const removed = Object.fromEntries(removeStep(toDraft(config), 'predicates', 'old'));
  assert.deepEqual([...localErrors(config, removed).keys()], ['transforms.drop.predicate']);
});
