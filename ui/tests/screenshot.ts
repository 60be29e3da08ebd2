// Renews the README's screenshot from the demo cluster.
//
//   npm run screenshot -- [--seconds N] [--kafka-workers N] [--output FILE]
import { resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { breakOrdersSink, startDemoCluster } from './support/demo-cluster';
import { stopShared } from './support/shared';
import { Tab } from './support/tab';

const WIDTH = 1280;

const { values } = parseArgs({
  options: {
    seconds: { type: 'string', default: '180' },
    'kafka-workers': { type: 'string', default: '0' },
    output: { type: 'string', default: '../docs/ui.png' },
  },
});
const [runMs, path] = [Number(values.seconds) * 1000, resolve(values.output)];

const cluster = await startDemoCluster({ roles: true, kafkaWorkers: Number(values['kafka-workers']) });
try {
  console.log(`Running the demo for ${values.seconds} s, so that the charts have data.`);
  // Workers measure the lag only while someone asks for it.
  const watch = async (ms: number) => {
    for (const end = Date.now() + ms; Date.now() < end; await sleep(2000)) await cluster.api.get('/overview');
  };
  await watch(runMs * 0.6);
  await breakOrdersSink(cluster);
  await watch(runMs * 0.4);
  await cluster.api.waitForHealth('shop-orders-sink', 'dead_letters');

  const tab = await Tab.create(cluster, { viewport: { width: WIDTH, height: 1000 }, colorScheme: 'light' });
  const { page } = tab;
  await tab.open('#/connectors/shop-orders-sink');
  await page
    .getByRole('group', { name: 'Steps' })
    .getByRole('button', { name: /MaskField/ })
    .click();
  await page.getByRole('group', { name: 'After mask' }).waitFor();
  await page.getByRole('list', { name: 'Samples' }).getByRole('listitem').nth(6).waitFor();
  await page.mouse.move(0, 0);
  const { y = 0, height = 0 } = (await page.getByRole('region', { name: 'Pipeline' }).boundingBox()) ?? {};
  await page.screenshot({ path, clip: { x: 0, y: 0, width: WIDTH, height: y + height + 14 } });
  const problems = tab.unexpectedProblems();
  if (problems.length > 0) throw new Error(`the page reported problems:\n${problems.join('\n')}`);
  console.log(`Wrote ${path}`);
} finally {
  await stopShared();
  await cluster.stop();
}
