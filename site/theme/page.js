// Small additions to mdBook's search box and result pages.
(() => {
  /** The names in the first columns of the tables between this heading and the next. */
  function namesInSection(heading) {
    const names = [];
    for (let node = heading.nextElementSibling; node && !/^H\d$/.test(node.tagName); node = node.nextElementSibling) {
      names.push(...node.querySelectorAll('td:first-child code'));
    }
    return names;
  }

  // mdBook searches only when a key is released, which misses text that is pasted with the mouse.
  const searchBar = document.getElementById('mdbook-searchbar');
  searchBar.addEventListener('input', () => searchBar.dispatchEvent(new Event('keyup')));

  // A result links to a section, but the row of a setting can be several screens below the heading.
  window.addEventListener('load', () => {
    const query = new URLSearchParams(location.search).get('highlight');
    const heading = document.getElementById(location.hash.slice(1));
    if (!query || !heading) return;

    const name = namesInSection(heading).find((code) => code.textContent === query.split('=')[0]);
    name?.scrollIntoView({ block: 'center' });
  });
})();
