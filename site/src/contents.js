// Derives the table of contents from the manual's index.

import { posix } from 'node:path';
import { toString as plainText } from 'mdast-util-to-string';
import { escapeText, firstColumn, select } from './markdown.js';

export const INDEX = 'docs/README.md';

/** Turns a URL on `page` into a path from the repository root. Returns null for other sites and for bare anchors. */
export function resolve(page, url) {
  const [path] = url.split(/[#?]/);
  if (path === '' || /^([a-z][a-z0-9+.-]*:|\/\/)/i.test(path)) return null;

  const directory = path.startsWith('/') ? '.' : posix.dirname(page);
  return posix.join(directory, decodeURIComponent(path)).replace(/\/$/, '');
}

/** Each heading of the index starts a part, and each link to a page in a table's first column is an entry of it. */
export function readParts(index) {
  const parts = [{ title: 'Pages', entries: [] }];
  const seen = new Set([INDEX]);

  for (const node of select(index, 'heading', 'table')) {
    if (node.type === 'heading') {
      parts.push({ title: plainText(node), entries: [] });
      continue;
    }

    for (const link of firstColumn(node).flatMap((cell) => select(cell, 'link'))) {
      const path = resolve(INDEX, link.url);
      if (!path?.endsWith('.md') || seen.has(path)) continue;

      seen.add(path);
      parts.at(-1).entries.push({ title: plainText(link), path });
    }
  }

  return parts.filter((part) => part.entries.length > 0);
}

/**
 * Returns mdBook's SUMMARY.md, which must list every page. `pages` are those that the index does not list, and `files`
 * are the pages that show other files.
 */
export function summary(parts, pages, files) {
  const listed = parts.flatMap((part) => part.entries);
  const childrenOf = (parent) => pages.filter((page) => listed.find((entry) => covers(entry, page)) === parent);

  const lines = [`[Overview](${INDEX})`];
  for (const part of parts) {
    lines.push('', `# ${escapeText(part.title)}`, '');
    lines.push(...part.entries.flatMap((entry) => item(entry, childrenOf(entry))));
  }

  const others = childrenOf(undefined).flatMap((page) => item(page, []));
  if (files.length > 0) others.push(...item({ title: 'Linked files', path: '' }, files));
  if (others.length > 0) lines.push('', '# From the repository', '', ...others);

  return `${lines.join('\n')}\n`;
}

/** A README.md covers the pages in and below its directory. */
function covers(entry, page) {
  return entry.path.endsWith('/README.md') && page.path.startsWith(`${posix.dirname(entry.path)}/`);
}

function item(entry, children) {
  const link = ({ title, path }) => `[${escapeText(title)}](${path.replaceAll(' ', '%20')})`;
  return [`- ${link(entry)}`, ...children.map((child) => `  - ${link(child)}`)];
}
