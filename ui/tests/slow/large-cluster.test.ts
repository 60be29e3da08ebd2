// Tests the overview of a cluster with 2,000 running connectors. tests/bench.ts measures its speed.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Page } from 'playwright-core';
import type { Overview } from '../../src/api/types';
import { Cluster } from '../support/cluster';
import { CONNECTORS, createConnectors, nameOf, OPTIONS, WINDOW_MS } from '../support/large-cluster';
import { Tab } from '../support/tab';
import { waitFor } from '../support/wait';

/** The page itself, its files, and one request for each kind of data. */
const LOAD_REQUESTS_MAX = 15;
const LOAD_BYTES_MAX = 1_200_000;
/** Six polls of the overview, two of the series and one of the identity, and one more of each at the window's edge. */
const IDLE_REQUESTS_MAX = 12;
/** Less than one response with all rows. */
const IDLE_BYTES_MAX = 200_000;

/** Returns the paths that the page requests during an action, and the uncompressed size of all responses. */
async function traffic(page: Page, action: () => Promise<unknown>): Promise<{ paths: string[]; bytes: number }> {
  const paths: string[] = [];
  let bytes = 0;
  await page.route('**/*', async (route) => {
    const response = await route.fetch();
    const body = await response.body();

    paths.push(new URL(response.url()).pathname);
    bytes += body.length;
    await route.fulfill({ response });
  });

  await action();
  await page.unrouteAll({ behavior: 'wait' });

  return { paths, bytes };
}

/** A source's row keeps changing for as long as its one record counts towards its rate. */
async function waitUntilIdle({ api }: Cluster): Promise<void> {
  await waitFor('all rates to be zero', async () => {
    await sleep(2000);
    return (await api.get<Overview>('/overview')).connectors.every((row) => row.rate === 0);
  });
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

test('the overview of 2,000 connectors needs few requests and bytes', async (context) => {
  const cluster = await Cluster.start(OPTIONS);
  context.after(() => cluster.stop());
  await createConnectors(cluster);
  await waitUntilIdle(cluster);
  const tab = await Tab.create(cluster);
  context.after(() => tab.close());

  const load = await traffic(tab.page, async () => {
    await tab.page.goto(cluster.pageUrl);
    await tab.page.locator('tbody .sparkline').first().waitFor();
  });
  context.diagnostic(`loading: ${load.paths.length} requests, ${load.bytes} bytes`);

  await checkTable(tab.page);
  await tab.screenshot('overview large');

  const idle = await traffic(tab.page, () => sleep(WINDOW_MS));
  context.diagnostic(`an open tab: ${idle.paths.length} requests, ${idle.bytes} bytes`);

  assert.ok(load.paths.length <= LOAD_REQUESTS_MAX && load.bytes <= LOAD_BYTES_MAX, JSON.stringify(load));
  assert.ok(idle.paths.length <= IDLE_REQUESTS_MAX && idle.bytes <= IDLE_BYTES_MAX, JSON.stringify(idle));
  assert.ok(idle.paths.length > 0, 'the page has stopped polling');
  assert.deepEqual(tab.unexpectedProblems(), []);
});
