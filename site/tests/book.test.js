import assert from 'node:assert/strict';
import { test } from 'node:test';
import { planBook } from '../src/book.js';

const table = (...cells) => `| Page |\n| --- |\n${cells.map((cell) => `| ${cell} |\n`).join('')}\n`;

/** Plans a book from files in memory. The default index lists only docs/a.md. */
function plan(given) {
  const files = { 'docs/README.md': table('[A](a.md)'), ...given };
  const paths = Object.keys(files);
  const list = (directory) =>
    paths.filter((path) => path.startsWith(`${directory}/`)).map((path) => path.slice(directory.length + 1));

  const kind = (path) => {
    if (path in files) return 'file';
    return list(path).length > 0 ? 'directory' : null;
  };

  const manualPages = paths.filter((path) => /^docs\/.*\.md$/.test(path));
  return planBook({ kind, list, read: (path) => files[path] }, manualPages);
}

const adapted = (text) => plan({ 'docs/a.md': text }).sources.get('docs/a.md');

test('the contents follow the headings and tables of the index', () => {
  const book = plan({
    'docs/README.md': `# Manual\n\n## Use\n\n${table('[A](a.md)', '[Again](a.md#x)')}### More\n\n${table('[Bench](../bench/README.md)')}`,
    'docs/a.md': '[policy](../SECURITY.md) [licence](../LICENSE)',
    'bench/README.md': '[idle](idle/README.md)',
    'bench/idle/README.md': '# Idle workers',
    'SECURITY.md': '# Security policy',
    'UNLINKED.md': '# Not linked',
    LICENSE: 'Apache',
  });

  const expected = [
    '[Overview](docs/README.md)\n',
    '# Use\n',
    '- [A](docs/a.md)\n',
    '# More\n',
    '- [Bench](bench/README.md)',
    '  - [Idle workers](bench/idle/README.md)\n',
    '# From the repository\n',
    '- [Security policy](SECURITY.md)',
    '- [Linked files]()',
    '  - [LICENSE](files/LICENSE.md)\n',
  ];
  assert.deepEqual(book.problems, []);
  assert.equal(book.sources.get('SUMMARY.md'), expected.join('\n'));
});

test('a page that the index does not list is a problem, even if another page links to it', () => {
  const { problems } = plan({ 'docs/a.md': '[b](b.md)', 'docs/b.md': '# B' });

  assert.equal(problems.length, 1);
  assert.match(problems[0], /^docs\/b\.md is not in the index/);
});

test('a link to a missing file or out of the repository is a problem', () => {
  const { problems } = plan({ 'docs/a.md': '[a](gone.md)\n[b](../../x) [c](https://example.com) [d](#d)', '../x': '' });

  assert.deepEqual(problems, [
    'docs/a.md:1: gone.md is not in the repository.',
    'docs/a.md:2: ../../x is not in the repository.',
  ]);
});

test('linked files and directories get pages, and images are copied', () => {
  const book = plan({
    'docs/a.md': '[../src/x.rs](../src/x.rs#L1) [d](../src/) ![i](i.png) `[no](../src/x.rs)`',
    'docs/i.png': '',
    'src/x.rs': '/// ```\n',
  });

  assert.equal(
    book.sources.get('docs/a.md'),
    '[../src/x.rs](../files/src/x.rs.md) [d](../files/src.md) ![i](i.png) `[no](../src/x.rs)`',
  );
  assert.match(book.sources.get('files/src/x.rs.md'), /href="\.\.\/\.\.\/src\/x\.rs".*````rs\n\/\/\/ ```\n````/s);
  assert.match(book.sources.get('files/src.md'), /```text\nx\.rs\n```/);
  assert.deepEqual(book.copies, ['docs/i.png', 'src/x.rs']);
});

test("headings get GitHub's anchors", () => {
  assert.equal(adapted('## GET /a/{name}\n'), '## GET /a/{name} {#get-aname}\n');
  assert.equal(adapted('# `a.b` & c ##\n# `a.b` & c\n'), '# `a.b` & c {#ab--c}\n# `a.b` & c {#ab--c-1}\n');
  assert.equal(adapted('Title\n===\n```\n# comment\n```\n'), 'Title {#title}\n===\n```\n# comment\n```\n');
});

test('placeholders stay visible, and comments stay hidden', () => {
  const unchanged = '<!-- generated -->\n\n`<name>` {{#include x}} a<br>b\n';

  assert.equal(adapted(unchanged), unchanged);
  assert.equal(adapted('Use <name> here.'), 'Use &lt;name> here.');
});

test('names in the first column of a table are definitions', () => {
  const rows = table('`a.b`, `C_D`', '`e_f{label}`', '`word`', '`g.h=value`');
  const { definitions } = plan({ 'docs/a.md': `# A\n\n\`i.j\`\n\n## Settings\n\n${rows}` });

  const urls = ['docs/a.html#settings'];
  assert.deepEqual(definitions, { 'a.b': urls, c_d: urls, e_f: urls });
});
