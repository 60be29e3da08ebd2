// Wraps the browser's storage, which throws if the user has disabled it. The UI then works, but forgets on reload.

type Area = 'localStorage' | 'sessionStorage';

export function readStored<T>(area: Area, key: string): T | null {
  try {
    return JSON.parse(window[area].getItem(key) ?? 'null') as T | null;
  } catch {
    return null;
  }
}

/** Stores a value as JSON, or removes the key if the value is null. */
export function writeStored(area: Area, key: string, value: unknown): void {
  try {
    if (value === null) window[area].removeItem(key);
    else window[area].setItem(key, JSON.stringify(value));
  } catch (error) {
    console.warn(`Cannot write to ${area}`, error);
  }
}
