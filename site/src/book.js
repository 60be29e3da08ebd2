// Decides what the book contains. Pages keep their paths from the repository root, so links between them stay valid.

import { posix } from 'node:path';
import { toString as plainText } from 'mdast-util-to-string';
import { INDEX, readParts, resolve, summary } from './contents.js';
import { definitions } from './definitions.js';
import { adapt, codeBlock, escapeText, links, parse, select } from './markdown.js';

/** Highlighting a longer file makes its page slow. */
const MAX_SHOWN_CHARACTERS = 100_000;
const IMAGE = /\.(gif|jpe?g|png|svg|webp)$/i;

/**
 * `repository` has `kind(path)`, which is 'file', 'directory' or null, `read(path)` and `list(directory)`.
 * `manualPages` are the Markdown files in docs/. Returns the `problems` that must fail the build, the Markdown `sources`
 * by path, the paths to copy unchanged as `copies`, and the `definitions` for the search.
 */
export function planBook(repository, manualPages) {
  const parts = readParts(parse(repository.read(INDEX)));
  const listed = new Set([INDEX, ...parts.flatMap((part) => part.entries.map((entry) => entry.path))]);
  const { pages, files, images, problems } = followLinks(repository);

  for (const path of manualPages.filter((path) => !listed.has(path))) {
    problems.push(`${path} is not in the index. Add a row that starts with a link to it to a table in ${INDEX}.`);
  }

  const sources = new Map([
    ...pages.map((page) => [page.path, adapt(page.text, page.tree, page.newUrls)]),
    ...files.map((path) => [filePagePath(path), filePage(repository, path)]),
  ]);

  const unlisted = pages.filter((page) => !listed.has(page.path));
  const fileEntries = files.map((path) => ({ title: path, path: filePagePath(path) }));
  sources.set('SUMMARY.md', summary(parts, unlisted, fileEntries));

  const copies = [...images, ...files.filter((path) => repository.kind(path) === 'file')];
  return { problems, sources, copies, definitions: definitions(pages) };
}

/** Finds everything that can be reached from the index. */
function followLinks(repository) {
  const pending = new Set([INDEX]);
  const [files, images] = [new Set(), new Set()];
  const [pages, problems] = [[], []];

  // Iterating over a Set also visits what is added on the way.
  for (const path of pending) {
    const text = repository.read(path);
    const tree = parse(text);
    const newUrls = new Map();

    for (const link of links(tree)) {
      const target = resolve(path, link.url);
      if (target === null) continue;

      if (target.split('/')[0] === '..' || repository.kind(target) === null) {
        problems.push(`${path}:${link.position.start.line}: ${link.url} is not in the repository.`);
      } else if (target.endsWith('.md')) {
        pending.add(target);
      } else if (IMAGE.test(target)) {
        images.add(target);
      } else {
        files.add(target);
        newUrls.set(link, relativeUrl(path, filePagePath(target)));
      }
    }

    const [heading] = select(tree, 'heading');
    pages.push({ path, title: heading ? plainText(heading) : path, text, tree, newUrls });
  }

  return { pages, files: [...files].sort(), images, problems };
}

function filePagePath(path) {
  return `files/${path}.md`;
}

function relativeUrl(page, target) {
  return encodeURI(posix.relative(posix.dirname(page), target));
}

/** Browsers download most source files instead of showing them, so each one gets a page. */
function filePage(repository, path) {
  const heading = `# ${escapeText(path)}\n\n`;
  if (repository.kind(path) === 'directory') {
    const names = codeBlock(repository.list(path).join('\n'), 'text');
    return `${heading}This directory of the repository contains:\n\n${names}`;
  }

  const url = relativeUrl(filePagePath(path), path);
  const download = `This is a file from the repository. <a href="${url}" download>Download it</a>.\n`;

  const text = repository.read(path);
  if (text.length > MAX_SHOWN_CHARACTERS || text.includes('\0')) return heading + download;

  return `${heading}${download}\n${codeBlock(text, posix.extname(path).slice(1) || 'text')}`;
}
