// Measures the overview of a cluster with 2,000 running connectors. See bench/methods.md.
import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { Cluster } from './support/cluster';
import { createConnectors, OPTIONS, WINDOW_MS } from './support/large-cluster';
import { stopShared } from './support/shared';
import { Tab } from './support/tab';

const USABLE_MAX_MS = 1000;
const CORE_SHARE_MAX = 0.02;
const TICKS_PER_SECOND = 100;

/** Returns the CPU time of the threads that serve requests. The tasks use many times as much on other threads. */
function restCpuSeconds(pid: number | undefined): number {
  const threads = readdirSync(`/proc/${pid}/task`).map((id) => readThreadStat(`/proc/${pid}/task/${id}/stat`));
  const fields = threads.flatMap((stat) => stat.split('(rest) ')[1] ?? []).map((text) => text.split(' '));
  assert.ok(fields.length > 0, 'the worker has no thread named rest');

  return fields.reduce((ticks, it) => ticks + Number(it[11]) + Number(it[12]), 0) / TICKS_PER_SECOND;
}

function readThreadStat(path: string): string {
  try {
    return readFileSync(path, 'utf8');
  } catch {
    // The thread has exited.
    return '';
  }
}

/**
 * Returns the share of one core that those threads use while a request of the page is in flight. Comparing times with and
 * without the page is too noisy.
 */
async function coreShare({ page, cluster }: Tab): Promise<{ share: number; requests: number }> {
  const total = () => cluster.workers.reduce((sum, worker) => sum + restCpuSeconds(worker.process.pid), 0);
  let [seconds, requests] = [0, 0];
  await page.route('**/*', async (route) => {
    const before = total();
    const response = await route.fetch();
    seconds += total() - before;
    requests++;
    await route.fulfill({ response });
  });
  await sleep(WINDOW_MS);
  await page.unrouteAll({ behavior: 'wait' });
  return { share: seconds / (WINDOW_MS / 1000), requests };
}

/** Runs in the page, and marks the first frame that has rows. */
function markFirstRows(): void {
  if (document.querySelector('tbody a')) setTimeout(() => performance.mark('usable'));
  else requestAnimationFrame(markFirstRows);
}

/** Loads the page, and returns the time from the start of the navigation until the first rows have been painted. */
async function timeUntilUsable(tab: Tab): Promise<number> {
  await tab.page.goto('about:blank');
  // Lets the worker's cache of gathered figures expire.
  await sleep(1500);
  await tab.page.goto(tab.cluster.pageUrl, { waitUntil: 'commit' });
  const painted = await tab.page.waitForFunction(() => performance.getEntriesByName('usable')[0]?.startTime);
  return Number(await painted.jsonValue());
}

const cluster = await Cluster.start(OPTIONS);
try {
  await createConnectors(cluster);
  const tab = await Tab.create(cluster);

  await tab.page.addInitScript(markFirstRows);
  const times: number[] = [];
  for (let load = 0; load < 5; load++) times.push(Math.round(await timeUntilUsable(tab)));
  const { share, requests } = await coreShare(tab);

  const median = [...times].sort((a, b) => a - b)[2] ?? Number.NaN;
  console.log(`usable after ${times.join(', ')} ms`);
  console.log(`${requests} requests in a minute used ${(100 * share).toFixed(2)}% of a core`);
  assert.ok(median < USABLE_MAX_MS, `the overview was usable after ${median} ms`);
  assert.ok(requests > 0 && share < CORE_SHARE_MAX, 'an open tab costs too much CPU time');
} finally {
  await stopShared();
  await cluster.stop();
}
