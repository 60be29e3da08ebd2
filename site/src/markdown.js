// Reads Markdown, and adapts it to mdBook by editing the source text in place.

import GithubSlugger from 'github-slugger';
import { fromMarkdown } from 'mdast-util-from-markdown';
import { gfmTableFromMarkdown } from 'mdast-util-gfm-table';
import { toString as plainText } from 'mdast-util-to-string';
import { gfmTable } from 'micromark-extension-gfm-table';
import { visit } from 'unist-util-visit';

/** Anything else in angle brackets is a placeholder such as `<name>`, which a browser would hide. */
const INTENDED_HTML = /^\s*<(!--|\/?(a|br|details|img|kbd|sub|summary|sup)[\s/>])/;

export function parse(text) {
  return fromMarkdown(text, { extensions: [gfmTable()], mdastExtensions: [gfmTableFromMarkdown()] });
}

/** The nodes of these types, in document order. */
export function select(tree, ...types) {
  const nodes = [];
  visit(tree, types, (node) => {
    nodes.push(node);
  });
  return nodes;
}

/** The nodes that have a URL. */
export function links(tree) {
  return select(tree, 'link', 'image', 'definition');
}

/** The first cell of each row below a table's header. */
export function firstColumn(table) {
  return table.children.slice(1).map((row) => row.children[0]);
}

/** Maps each heading to the anchor that GitHub gives it. */
export function anchors(tree) {
  const slugger = new GithubSlugger();
  return new Map(select(tree, 'heading').map((heading) => [heading, slugger.slug(plainText(heading))]));
}

export function escapeText(text) {
  return text.replace(/[\\`*_[\]<>&]/g, '\\$&');
}

export function codeBlock(text, language) {
  const longestRun = Math.max(2, ...(text.match(/`+/g) ?? []).map((run) => run.length));
  const fence = '`'.repeat(longestRun + 1);
  return `${fence}${language}\n${text.trimEnd()}\n${fence}\n`;
}

/** Returns the page with GitHub's anchors, visible placeholders, and the URLs that `newUrls` has for its link nodes. */
export function adapt(text, tree, newUrls) {
  const edits = [
    ...[...anchors(tree)].filter(([, anchor]) => anchor).map(([heading, anchor]) => setAnchor(heading, anchor)),
    ...[...newUrls].map(([link, url]) => setUrl(text, link, url)),
    ...select(tree, 'html')
      .filter((html) => !INTENDED_HTML.test(html.value))
      .map((html) => showAsText(text, html)),
  ];

  // Editing from the end keeps the earlier offsets valid.
  edits.sort((a, b) => b.start - a.start);
  return edits.reduce((result, edit) => result.slice(0, edit.start) + edit.text + result.slice(edit.end), text);
}

/** An explicit anchor also stops mdBook from reading the end of `GET /connectors/{name}` as attributes. */
function setAnchor(heading, anchor) {
  const start = heading.children.at(-1).position.end.offset;
  const isUnderlined = heading.position.end.line > heading.position.start.line;
  return { start, end: isUnderlined ? start : heading.position.end.offset, text: ` {#${anchor}}` };
}

function setUrl(text, link, url) {
  const start = text.lastIndexOf(link.url, link.position.end.offset - link.url.length);
  if (start < link.position.start.offset) {
    throw new Error(`line ${link.position.start.line}: write the link to ${link.url} without escapes`);
  }
  return { start, end: start + link.url.length, text: url };
}

function showAsText(text, html) {
  const start = html.position.start.offset;
  const end = html.position.end.offset;
  return { start, end, text: text.slice(start, end).replaceAll('<', '&lt;') };
}
