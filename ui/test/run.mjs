// Builds the UI, compiles the tests and runs them. Usage: node test/run.mjs [--slow] [PART_OF_A_PATH...]

import { spawnSync } from 'node:child_process';
import { readdirSync, rmSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import * as esbuild from 'esbuild';

const root = join(dirname(fileURLToPath(import.meta.url)), '..');
const outdir = join(root, '.test-build');
const dist = join(root, 'dist');

function node(args) {
  const { status } = spawnSync(process.execPath, args, {
    cwd: root,
    stdio: 'inherit',
    env: { ...process.env, UI_DIST: dist },
  });
  if (status !== 0) process.exit(status ?? 1);
}

const slow = process.argv.includes('--slow');
const filters = process.argv.slice(2).filter((arg) => arg !== '--slow');
const files = ['src', 'test']
  .flatMap((directory) => readdirSync(join(root, directory), { recursive: true }).map((file) => join(directory, file)))
  .filter((file) => file.endsWith('.test.ts') && (slow || !file.startsWith('test/slow/')))
  .filter((file) => filters.length === 0 || filters.some((filter) => file.includes(filter)))
  .sort();
if (files.length === 0) {
  console.error(`No test file matches ${filters.join(' or ')}. The tests in test/slow need --slow.`);
  process.exit(2);
}

node(['build.mjs', dist]);
rmSync(outdir, { recursive: true, force: true });
await esbuild.build({
  absWorkingDir: root,
  entryPoints: files,
  outdir,
  outbase: '.',
  bundle: true,
  packages: 'external',
  platform: 'node',
  format: 'esm',
  sourcemap: 'inline',
  loader: { '.css': 'empty' },
});
// One file at a time, because each browser test file starts its own workers and browser.
const compiled = files.map((file) => join(outdir, file.replace(/\.ts$/, '.js')));
node(['--enable-source-maps', '--test', '--test-concurrency=1', '--test-reporter=spec', ...compiled]);
