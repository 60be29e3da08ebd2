// The browser and the worker that all tests share, because starting them takes longer than most tests.
import type { Browser } from 'playwright-core';
import { launchChromium } from './chromium';
import { Cluster } from './cluster';

let browser: Promise<Browser> | undefined;
let cluster: Promise<Cluster> | undefined;

export function sharedBrowser(): Promise<Browser> {
  browser ??= launchChromium();
  return browser;
}

/** Returns one worker on the embedded store, with roles. */
export function sharedCluster(): Promise<Cluster> {
  cluster ??= Cluster.start({ roles: true });
  return cluster;
}

export async function stopShared(): Promise<void> {
  await Promise.allSettled([browser?.then((started) => started.close()), cluster?.then((started) => started.stop())]);
}
