// Builds the UI, bundles TypeScript tests or scripts with esbuild, and runs them in one Node process.
//
//   node tests/run.mjs quick|full [FILE_FILTER...] [--test-name-pattern=REGEX]
//   node tests/run.mjs bench|demo|screenshot [OPTION...]
//
// With UI_EMBEDDED=1, the tests use the UI in the worker binary instead of building it from the sources.
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, readdirSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { build } from 'esbuild';

const ROOT = fileURLToPath(new URL('..', import.meta.url));
const TEST_DIRECTORIES = {
  quick: ['src', 'tests/browser'],
  full: ['src', 'tests/browser', 'tests/slow'],
};

function findTests(directory) {
  if (!existsSync(join(ROOT, directory))) return [];
  return readdirSync(join(ROOT, directory), { withFileTypes: true }).flatMap((entry) => {
    const path = `${directory}/${entry.name}`;
    if (entry.isDirectory()) return findTests(path);
    return /\.test\.tsx?$/.test(path) ? [path] : [];
  });
}

/**
 * Makes each file a suite, so that its hooks apply only to its own tests. The outer suite stops the shared servers.
 */
function testEntry(files) {
  const suites = files.map((file) => `describe(${JSON.stringify(file)}, () => { require('./${file}'); });`);
  return `
    import { after, describe } from 'node:test';
    import { stopShared } from './tests/support/shared';
    describe('web UI', () => {
      after(stopShared);
      ${suites.join('\n')}
    });`;
}

function plan(mode, options) {
  if (['bench', 'demo', 'screenshot'].includes(mode)) {
    return { entry: `import './tests/${mode}';`, needsPage: true, nodeOptions: [], scriptOptions: options };
  }
  if (!(mode in TEST_DIRECTORIES)) throw new Error(`unknown mode ${mode}; use quick, full, bench, demo or screenshot`);
  const filters = options.filter((option) => !option.startsWith('--'));
  const files = TEST_DIRECTORIES[mode]
    .flatMap(findTests)
    .filter((file) => filters.length === 0 || filters.some((filter) => file.includes(filter)));
  if (files.length === 0) throw new Error(`no ${mode} test file matches ${filters.join(' or ')}`);
  return {
    entry: testEntry(files),
    needsPage: !process.env.UI_EMBEDDED && files.some((file) => file.startsWith('tests/')),
    nodeOptions: ['--test-reporter=spec', ...options.filter((option) => option.startsWith('--'))],
    scriptOptions: [],
  };
}

const [mode, ...options] = process.argv.slice(2);
const { entry, needsPage, nodeOptions, scriptOptions } = plan(mode, options);

// Workers, brokers and Chromium keep all their files below this directory.
const directory = mkdtempSync(join(tmpdir(), 'connect-ui-'));
process.on('exit', () => rmSync(directory, { recursive: true, force: true, maxRetries: 10 }));
let child;
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) {
  process.on(signal, () => (child ? child.kill(signal) : process.exit(1)));
}

const [page, script] = [join(directory, 'page'), join(directory, 'main.mjs')];
if (needsPage) execFileSync(process.execPath, ['build.mjs', page], { cwd: ROOT, stdio: 'inherit' });
symlinkSync(join(ROOT, 'node_modules'), join(directory, 'node_modules'));
await build({
  stdin: { contents: entry, resolveDir: ROOT },
  outfile: script,
  bundle: true,
  packages: 'external',
  platform: 'node',
  format: 'esm',
  sourcemap: 'inline',
  loader: { '.css': 'empty' },
});

child = spawn(process.execPath, ['--enable-source-maps', ...nodeOptions, script, ...scriptOptions], {
  cwd: ROOT,
  env: { ...process.env, TMPDIR: directory, UI_DIRECTORY: needsPage ? page : '', UI_TESTS: mode },
  stdio: 'inherit',
});
const [code] = await once(child, 'exit');
process.exit(code ?? 1);
