// A value that lives outside the component tree and that components can subscribe to.

import { useLayoutEffect, useState } from 'preact/hooks';

export interface Store<T> {
  get(): T;
  set(value: T): void;
  /** Calls `listener` after each change. Returns a function that ends the subscription. */
  subscribe(listener: () => void): () => void;
}

export function createStore<T>(initial: T): Store<T> {
  let current = initial;
  const listeners = new Set<() => void>();
  return {
    get: () => current,
    set(value) {
      if (Object.is(value, current)) return;
      current = value;
      for (const listener of [...listeners]) listener();
    },
    subscribe(listener) {
      listeners.add(listener);
      return () => listeners.delete(listener);
    },
  };
}

/** Returns the store's value, and renders the component again when it changes. */
export function useStore<T>(store: Store<T>): T {
  const value = store.get();
  const [, setRevision] = useState(0);
  useLayoutEffect(() => {
    const update = () => setRevision((revision) => revision + 1);
    // A child's effect may have changed the value since this component was rendered.
    if (!Object.is(store.get(), value)) update();
    return store.subscribe(update);
  }, [store]);
  return value;
}
