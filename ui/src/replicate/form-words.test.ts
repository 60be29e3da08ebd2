import assert from 'node:assert/strict';
import { test } from 'node:test';
import { inFormWords } from './form-words';

test('options and settings get the labels of their fields, and other names stay', () => {
  assert.equal(
    inFormWords('Add public.users to column.exclude.list, or use --drop-in-target=false and --wait.'),
    'Add public.users to “Excluded columns”, or use “Drop in the target” turned off and --wait.',
  );
});
