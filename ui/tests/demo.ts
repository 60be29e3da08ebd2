// Runs a cluster with connectors in every state until it is interrupted, and rebuilds the page when a source changes.
//
//   npm run demo -- [--roles] [--kafka-workers N] [--empty]
import { spawn } from 'node:child_process';
import { parseArgs } from 'node:util';
import { Cluster } from './support/cluster';
import { breakOrdersSink, startDemoCluster } from './support/demo-cluster';
import { killWithThisProcess } from './support/process';
import { CI_TOKEN, passwordOf } from './support/users';

const { values } = parseArgs({
  options: { roles: { type: 'boolean' }, 'kafka-workers': { type: 'string' }, empty: { type: 'boolean' } },
});
const options = { roles: values.roles ?? false, kafkaWorkers: Number(values['kafka-workers'] ?? 0) };
const cluster = await (values.empty ? Cluster.start(options) : startDemoCluster(options));

console.log(`Page:   ${cluster.pageUrl}`);
for (const { url, process } of cluster.workers) console.log(`Worker: ${url} (PID ${process.pid})`);
if (cluster.broker) console.log(`Broker: PID ${cluster.broker.pid}`);
if (cluster.hasRoles) {
  console.log(`Users:  ops, shop-team, oncall and viewer, with passwords such as ${passwordOf('ops')}`);
  console.log(`Token:  ${CI_TOKEN}`);
}
console.log('Press Ctrl-C to stop the cluster and remove its files.');

const build = ['build.mjs', process.env.UI_DIRECTORY ?? 'dist', '--watch'];
killWithThisProcess(spawn(process.execPath, build, { stdio: 'inherit' }));

if (!values.empty) await breakOrdersSink(cluster);
