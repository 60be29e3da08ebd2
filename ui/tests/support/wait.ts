import { setTimeout as sleep } from 'node:timers/promises';

/** How long to wait for anything. It only has to end a test that would fail, so it allows for a busy machine. */
export const TIMEOUT_MS = Number(process.env.UI_TEST_TIMEOUT_MS ?? 60_000);

/** Calls `check` until it returns a truthy value, and returns that value. An exception ends the wait at once. */
export async function waitFor<T>(
  what: string,
  check: () => T | Promise<T>,
  timeoutMs = TIMEOUT_MS,
): Promise<Exclude<NonNullable<T>, false>> {
  const deadline = Date.now() + timeoutMs;
  for (;;) {
    const value = await check();
    if (value) return value as Exclude<NonNullable<T>, false>;
    if (Date.now() > deadline) throw new Error(`timed out after ${timeoutMs} ms while waiting for ${what}`);
    await sleep(100);
  }
}

/** Waits for the next whole second, and returns it. It separates the timestamps of earlier and later records. */
export async function nextSecond(): Promise<number> {
  const second = (Math.floor(Date.now() / 1000) + 1) * 1000;
  await waitFor('the next second', () => Date.now() >= second);
  return second;
}
