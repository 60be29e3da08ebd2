// Finds the sections that define each setting, metric or error code. mdBook's search index does not record tables.

import { anchors, firstColumn, select } from './markdown.js';

/** Several words joined by dots or underscores. A metric can have labels after them. */
const NAME = /^([a-z][a-z0-9]*(?:[._][a-z0-9]+)+)(?:\{.*\})?$/i;

/** Maps each name in the first column of a table, in lowercase, to the URLs of its sections. */
export function definitions(pages) {
  const urls = {};

  for (const { name, url } of pages.flatMap(definedOn)) {
    urls[name] ??= [];
    if (!urls[name].includes(url)) urls[name].push(url);
  }

  return urls;
}

function definedOn(page) {
  const anchorOf = anchors(page.tree);
  const file = page.path.replace(/\.md$/, '.html');
  const found = [];
  let url = file;

  for (const node of select(page.tree, 'heading', 'table')) {
    if (node.type === 'heading') {
      url = `${file}#${anchorOf.get(node)}`;
      continue;
    }

    for (const code of firstColumn(node).flatMap((cell) => select(cell, 'inlineCode'))) {
      const name = code.value.match(NAME)?.[1];
      if (name) found.push({ name: name.toLowerCase(), url });
    }
  }

  return found;
}
