// Ranks search results for settings, metrics and pasted messages.
//
// mdBook's search ignores word order, prefers short sections to long reference tables, and takes `errors.tolerance=all`
// for one word. This script wraps it, and leaves the index and the display of results to mdBook.
(() => {
  /** The sections of each index, split into words when the first search needs them. */
  const sectionsByIndex = new WeakMap();

  /** Numbers are left out, because those in a real message differ from those in the manual. */
  function words(text) {
    return text.toLowerCase().match(/\p{L}[\p{L}\p{N}]*/gu) ?? [];
  }

  function phrase(list) {
    return ` ${list.join(' ')} `;
  }

  function readSections(index) {
    return Object.entries(index.documentStore.docs).map(([ref, doc]) => ({
      ref,
      doc,
      url: window.search.doc_urls[ref],
      title: phrase(words(doc.title)),
      text: phrase(words(`${doc.title} ${doc.body}`)),
    }));
  }

  /**
   * The URLs of the sections that define the name in a query such as `name`, `name=value` or `"name": "value"`. Tables
   * omit prefixes such as `kafka_connect_` and `value.converter.`, so the longest defined end of the name counts.
   */
  function definingUrls(query, definitions) {
    const name = query.toLowerCase().match(/^["'`]?([\w.-]+)["'`]?\s*(?:$|[={]|(?<=["']):)/)?.[1] ?? '';
    const ends = [...name.matchAll(/(?<=^|[._])\w/g)].map((start) => name.slice(start.index));

    // Prometheus adds these suffixes to the name of a histogram.
    const candidates = ends.flatMap((end) => [end, end.replace(/_(bucket|count|sum)$/, '')]);
    const defined = candidates.find((candidate) => Object.hasOwn(definitions, candidate));
    return defined ? definitions[defined] : [];
  }

  /** Scores sections by the runs of three words that they share with the query. Rare runs count more. */
  function phraseScores(queryWords, sections) {
    const runs = new Set(queryWords.slice(2).map((_, start) => phrase(queryWords.slice(start, start + 3))));
    const scores = new Map();

    for (const run of runs) {
      const matches = sections.filter((section) => section.text.includes(run));
      const weight = Math.log(sections.length / matches.length);
      for (const { ref } of matches) scores.set(ref, (scores.get(ref) ?? 0) + weight);
    }

    return scores;
  }

  function rank(query, sections, definitions, wordResults) {
    const queryWords = words(query);
    const whole = queryWords.length > 1 ? phrase(queryWords) : null;
    const defining = definingUrls(query, definitions);
    const byPhrase = phraseScores(queryWords, sections);
    const byWords = new Map(wordResults.map((result) => [result.ref, result.score]));

    // Each criterion only breaks the ties of those before it.
    const criteria = (section) => [
      Number(defining.includes(section.url)),
      Number(whole !== null && section.title.includes(whole)),
      Number(whole !== null && section.text.includes(whole)),
      byPhrase.get(section.ref) ?? 0,
      byWords.get(section.ref) ?? 0,
    ];

    return sections
      .map((section) => ({ ref: section.ref, doc: section.doc, scores: criteria(section) }))
      .filter((result) => result.scores.some((score) => score > 0))
      .sort((a, b) => b.scores.map((score, i) => score - a.scores[i]).find((difference) => difference !== 0) ?? 0);
  }

  const searchWords = elasticlunr.Index.prototype.search;

  elasticlunr.Index.prototype.search = function (query, options) {
    if (!sectionsByIndex.has(this)) sectionsByIndex.set(this, readSections(this));

    // elasticlunr trims punctuation to an empty word, which would match every word in the index.
    const terms = query.split(/[\s=-]+/).filter((term) => /\w/.test(term));
    const wordResults = searchWords.call(this, terms.join(' '), options);

    return rank(query, sectionsByIndex.get(this), window.manualDefinitions, wordResults);
  };
})();
