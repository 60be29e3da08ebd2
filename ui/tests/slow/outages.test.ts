import assert from 'node:assert/strict';
import type { Overview } from '../../src/api/types';
import { templateSource } from '../support/connectors';
import { browserTest } from '../support/test';
import { waitFor } from '../support/wait';

browserTest(
  'a missing worker and a Kafka outage are shown',
  { cluster: { kafkaWorkers: 2 } },
  async ({ tab, page, api, cluster }) => {
    const names = ['a', 'b', 'c', 'd'].map((name) => `outage-${name}`);
    for (const name of names) await api.put(name, templateSource('outage', 'users', 5));
    for (const name of names) await api.waitForHealth(name, 'healthy');
    const other = cluster.worker(1);
    await tab.open('#/workers');
    await page.getByRole('button', { name: `Evict ${other.id}` }).click();
    await page.getByRole('dialog').getByText('The other workers take over').waitFor();
    await tab.screenshot('workers evict');
    await page.getByRole('dialog').getByRole('button', { name: 'Evict' }).click();
    await page.getByText(`Evicted ${other.id}.`).waitFor();
    await waitFor('the worker to join again and get tasks', async () => {
      const { workers, counts } = await api.get<Overview>('/overview');
      return workers.length === 2 && workers.every((worker) => worker.tasks > 0) && counts.healthy === names.length;
    });

    await tab.open('#/');
    const banner = page.getByRole('alert');
    other.process.freeze();
    await banner.getByText(`${other.id} does not respond`).waitFor();
    assert.match(await page.locator('.rates').innerText(), /^–\s+from sources/);
    await tab.screenshot('overview missing worker');
    await tab.assertAccessible();
    other.process.thaw();
    await banner.getByText('does not respond').waitFor({ state: 'detached' });

    // On a slow machine, the outage lasts so long that the worker starts over, and is unavailable meanwhile.
    assert.deepEqual(tab.unexpectedProblems(), []);
    tab.allowStatus(503);

    await cluster.broker?.kill();
    await banner.getByText('cannot reach Kafka').first().waitFor();
    await page.reload();
    await page.getByRole('row').filter({ hasText: 'outage-a' }).getByText('Unknown').waitFor();
    assert.ok(await page.getByRole('button', { name: 'New connector' }).isDisabled());
    await tab.screenshot('overview kafka outage');
    await tab.assertAccessible();
    await banner.getByRole('link', { name: 'Show workers' }).click();
    await page.getByRole('region', { name: 'Cluster checks' }).getByText('Failed').first().waitFor();
    await tab.screenshot('workers kafka outage');
    await tab.assertAccessible();

    await cluster.broker?.start();
    await page.getByText('Live', { exact: true }).waitFor();
  },
);
