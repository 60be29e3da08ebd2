// Writes mdBook's input to the directory in the first argument. Run it from the repository root.

import { cpSync, mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { planBook } from './book.js';

const repository = {
  kind(path) {
    const status = statSync(path, { throwIfNoEntry: false });
    if (!status) return null;
    return status.isDirectory() ? 'directory' : 'file';
  },
  read: (path) => readFileSync(path, 'utf8'),
  list: (directory) => readdirSync(directory).sort(),
};

function markdownFiles(path) {
  if (repository.kind(path) === 'directory') {
    return repository.list(path).flatMap((name) => markdownFiles(`${path}/${name}`));
  }
  return path.endsWith('.md') ? [path] : [];
}

function write(path, content) {
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, content);
}

const output = process.argv[2];
const book = planBook(repository, markdownFiles('docs'));

if (book.problems.length > 0) {
  console.error(book.problems.map((problem) => `error: ${problem}`).join('\n'));
  process.exit(1);
}

for (const [path, text] of book.sources) write(join(output, 'src', path), text);
for (const path of book.copies) write(join(output, 'src', path), readFileSync(path));

cpSync('site/book.toml', join(output, 'book.toml'));
cpSync('site/theme', join(output, 'theme'), { recursive: true });
write(join(output, 'theme/definitions.js'), `window.manualDefinitions = ${JSON.stringify(book.definitions)};\n`);
