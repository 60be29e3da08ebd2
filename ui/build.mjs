// Builds the UI into a flat directory. Usage: node build.mjs OUT_DIR [--watch]

import { copyFile, mkdir, readdir, readFile, writeFile } from 'node:fs/promises';
import { dirname, join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import * as esbuild from 'esbuild';

const root = dirname(fileURLToPath(import.meta.url));

/** Returns the name, version and license text of each package that contributed to the bundle. */
async function licenses(metafile) {
  const names = Object.keys(metafile.inputs).flatMap(
    (input) => input.match(/.*node_modules\/((?:@[^/]+\/)?[^/]+)/)?.[1] ?? [],
  );
  const sections = [];
  for (const name of [...new Set(names)].sort()) {
    const directory = join(root, 'node_modules', name);
    const { version } = JSON.parse(await readFile(join(directory, 'package.json'), 'utf8'));
    const file = (await readdir(directory)).find((entry) => /^licen[cs]e/i.test(entry));
    if (!file) throw new Error(`${name} is bundled, but ${directory} has no license file`);
    sections.push(`${name} ${version}\n\n${(await readFile(join(directory, file), 'utf8')).trim()}\n`);
  }
  return sections.join(`\n${'-'.repeat(80)}\n\n`);
}

const [target, flag] = process.argv.slice(2);
if (!target || (flag && flag !== '--watch')) {
  console.error('Usage: node build.mjs OUT_DIR [--watch]');
  process.exit(2);
}
const outdir = resolve(target);
const options = {
  absWorkingDir: root,
  entryPoints: { app: 'src/main.tsx' },
  outdir,
  bundle: true,
  format: 'esm',
  // The first versions that have the CSS function light-dark().
  target: ['chrome123', 'firefox120', 'safari17.5'],
  legalComments: 'none',
  logLevel: 'warning',
};

await mkdir(outdir, { recursive: true });
for (const file of await readdir(join(root, 'public'))) {
  await copyFile(join(root, 'public', file), join(outdir, file));
}
if (flag) {
  const context = await esbuild.context({ ...options, sourcemap: 'inline', logLevel: 'info' });
  await context.watch();
} else {
  const { metafile } = await esbuild.build({ ...options, minify: true, metafile: true });
  await writeFile(join(outdir, 'licenses.txt'), await licenses(metafile));
}
