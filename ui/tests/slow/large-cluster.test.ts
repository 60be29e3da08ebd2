// Measures the overview of a cluster with 2,000 running connectors. It needs a machine that is otherwise idle.

import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Page } from 'playwright-core';
import type { Overview } from '../../src/api/types';
import { Cluster } from '../support/cluster';
import { templateSource } from '../support/connectors';
import { Tab } from '../support/tab';
import { waitFor } from '../support/wait';

const CONNECTORS = 2000;
const USABLE_MAX_MS = 1000;
const CORE_SHARE_MAX = 0.02;
/** A multiple of the overview's polling intervals at this size. */
const WINDOW_MS = 60_000;
const TICKS_PER_SECOND = 100;

const nameOf = (index: number) => `source-${String(index).padStart(4, '0')}`;

/** Each source writes one record and then idles. */
async function createConnectors({ api }: Cluster): Promise<void> {
  const queue = Array.from({ length: CONNECTORS }, (_, index) => nameOf(index)).values();
  const create = async () => {
    for (const name of queue) await api.put(name, { ...templateSource('large', 'users'), count: '1' });
  };
  await Promise.all(Array.from({ length: 16 }, create));
  const allHealthy = async () => {
    await sleep(5000);
    return (await api.get<Overview>('/overview?connectors=false')).counts.healthy === CONNECTORS;
  };
  await waitFor('all connectors to run', allHealthy, 600_000);
}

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

async function checkTable(page: Page): Promise<void> {
  await page.evaluate(() => scrollTo(0, document.body.scrollHeight));
  const last = page.getByRole('row').filter({ hasText: nameOf(CONNECTORS - 1) });
  await last.locator('.sparkline').waitFor();
  assert.ok((await page.getByRole('row').count()) < 60);
  await page.getByRole('searchbox').fill(nameOf(CONNECTORS / 2));
  await page.getByRole('link', { name: nameOf(CONNECTORS / 2) }).waitFor();
  await page.getByRole('searchbox').fill('');
}

test('the overview of 2,000 connectors is quick and cheap', async (context) => {
  const cluster = await Cluster.start({ settings: { 'offset.flush.interval.ms': '60000' } });
  context.after(() => cluster.stop());
  await createConnectors(cluster);
  const tab = await Tab.create(cluster);
  context.after(() => tab.close());

  await tab.page.addInitScript(markFirstRows);
  const times: number[] = [];
  for (let load = 0; load < 5; load++) times.push(Math.round(await timeUntilUsable(tab)));
  await checkTable(tab.page);
  await tab.screenshot('overview large');
  const { share, requests } = await coreShare(tab);

  const median = [...times].sort((a, b) => a - b)[2] ?? Number.NaN;
  context.diagnostic(`usable after ${times.join(', ')} ms`);
  context.diagnostic(`${requests} requests in a minute used ${(100 * share).toFixed(2)}% of a core`);
  assert.ok(median < USABLE_MAX_MS, `the overview was usable after ${median} ms`);
  assert.ok(requests > 0 && share < CORE_SHARE_MAX, 'an open tab costs too much CPU time');
  assert.deepEqual(tab.unexpectedProblems(), []);
});
