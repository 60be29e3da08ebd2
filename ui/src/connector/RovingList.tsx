import type { ComponentChildren } from 'preact';
import { useLayoutEffect, useRef } from 'preact/hooks';

interface Props<Item> {
  label: string;
  class: string;
  items: readonly Item[];
  selected: NoInfer<Item> | undefined;
  itemKey(item: NoInfer<Item>): string | number;
  onSelect(item: NoInfer<Item>): void;
  children(item: Item): ComponentChildren;
}

/** A list with one selected item. It is a single tab stop, in which the arrow keys, Home and End select. */
export function RovingList<Item>({ label, class: extra, items, selected, itemKey, onSelect, children }: Props<Item>) {
  const current = selected === undefined ? -1 : items.findIndex((item) => itemKey(item) === itemKey(selected));
  const list = useRef<HTMLOListElement>(null);
  useLayoutEffect(() => {
    // A link may select an item far down the list. `scrollIntoView` would also scroll the page.
    const [box, item] = [list.current, list.current?.children[current]];
    if (box && item)
      box.scrollTop += Math.max(0, item.getBoundingClientRect().bottom - box.getBoundingClientRect().bottom);
  }, [current >= 0]);

  function move(event: KeyboardEvent, from: number) {
    const index = { ArrowDown: from + 1, ArrowUp: from - 1, Home: 0, End: items.length - 1 }[event.key];
    const item = index === undefined ? undefined : items[index];
    if (index === undefined || item === undefined) return;
    event.preventDefault();
    list.current?.querySelectorAll('button')[index]?.focus();
    onSelect(item);
  }

  return (
    <ol ref={list} class={`roving-list ${extra}`} aria-label={label}>
      {items.map((item, index) => (
        <li key={itemKey(item)}>
          <button
            type="button"
            aria-pressed={index === current}
            tabIndex={index === Math.max(current, 0) ? 0 : -1}
            onClick={() => onSelect(item)}
            onKeyDown={(event) => move(event, index)}
          >
            {children(item)}
          </button>
        </li>
      ))}
    </ol>
  );
}
