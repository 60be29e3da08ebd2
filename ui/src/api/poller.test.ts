import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setImmediate as settle } from 'node:timers/promises';
import { type PollOptions, pollingAllowed, startPolling } from './poller';

/** Replaces the poller's one timer, and returns a function that advances it. `mock.timers` differs between Node versions. */
function fakeTimeout(context: TestContext): (ms: number) => void {
  let timer: { callback(): void; leftMs: number } | undefined;
  context.mock.method(globalThis, 'setTimeout', (callback: () => void, leftMs: number) => {
    timer = { callback, leftMs };
  });
  context.mock.method(globalThis, 'clearTimeout', () => {
    timer = undefined;
  });
  return (ms) => {
    if (!timer) return;
    timer.leftMs -= ms;
    if (timer.leftMs > 0) return;
    const { callback } = timer;
    timer = undefined;
    callback();
  };
}

/** Polls every 2 s on a fake clock. `results` has the data of each response, or the message of its error. */
async function poll(context: TestContext, load: PollOptions<number>['load']) {
  const tick = fakeTimeout(context);
  const results: unknown[] = [];
  const poller = startPolling({
    load,
    pauseMs: () => 2000,
    onResult: (data, error) => results.push(error?.message ?? data),
  });
  context.after(() => {
    poller.stop();
    pollingAllowed.set(true);
  });
  const advance = async (ms: number) => {
    tick(ms);
    await settle();
  };
  await settle();
  return { poller, results, advance };
}

test('polling stops while it is not allowed, and resumes at once', async (context) => {
  const { poller, results, advance } = await poll(context, async (_, previous = 0) => previous + 1);
  await advance(2000);
  pollingAllowed.set(false);
  await advance(60_000);
  assert.deepEqual(results, [1, 2]);
  pollingAllowed.set(true);
  await advance(0);
  poller.stop();
  await advance(60_000);
  assert.deepEqual(results, [1, 2, 3]);
});

test('failures are retried with a growing, bounded pause', async (context) => {
  const { results, advance } = await poll(context, () => Promise.reject(new Error('down')));
  for (const pause of [1000, 2000, 4000, 8000, 10_000, 10_000]) {
    const before = results.length;
    await advance(pause - 1);
    assert.equal(results.length, before);
    await advance(1);
    assert.deepEqual(results.slice(before), ['down']);
  }
});

test('a reload discards the response that was under way', async (context) => {
  const pending: ((value: number) => void)[] = [];
  const { poller, results, advance } = await poll(context, () => new Promise((resolve) => pending.push(resolve)));
  poller.reload();
  pending[1]?.(2);
  pending[0]?.(1);
  await advance(0);
  assert.deepEqual(results, [2]);
});
