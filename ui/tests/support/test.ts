import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Page } from 'playwright-core';
import type { Api } from './api';
import { Cluster, type ClusterOptions } from './cluster';
import { sharedBrowser, sharedCluster } from './shared';
import { Tab, type TabOptions } from './tab';

export interface Fixture {
  tab: Tab;
  page: Page;
  cluster: Cluster;
  /** A client with the role `admin`. */
  api: Api;
  /** Opens a further tab, for example for another user. */
  newTab(options?: TabOptions): Promise<Tab>;
}

export interface TestOptions extends TabOptions {
  /** Starts a cluster for this test alone, instead of using the shared worker. */
  cluster?: ClusterOptions;
}

type Body = (fixture: Fixture) => Promise<void>;

/**
 * Declares a test that drives the page. It fails on any console error, policy violation or request to another host.
 *
 * The shared worker has no connectors when a test begins. It keeps its topics, offsets, files and history, so each test
 * must use names of its own.
 */
export function browserTest(name: string, ...rest: [Body] | [TestOptions, Body]): void {
  const [{ cluster: clusterOptions, ...tabOptions }, body]: [TestOptions, Body] =
    rest.length === 1 ? [{}, rest[0]] : rest;
  test(name, async (context) => {
    const browser = sharedBrowser();
    // Creating a tab reports a failure to start.
    browser.catch(() => {});
    const cluster = await (clusterOptions ? Cluster.start(clusterOptions) : sharedCluster());
    const tabs: Tab[] = [];
    const newTab = async (options?: TabOptions) => {
      const tab = await Tab.create(cluster, options);
      tabs.push(tab);
      return tab;
    };
    const problems = () => tabs.flatMap((tab) => tab.unexpectedProblems());
    try {
      const tab = await newTab(tabOptions);
      await body({ tab, page: tab.page, cluster, api: cluster.api, newTab });
      assert.deepEqual(problems(), []);
    } catch (error) {
      for (const problem of problems()) context.diagnostic(problem);
      const last = tabs.at(-1);
      await last?.screenshot(`failed ${name}`).catch(() => {});
      const text = await last?.page.locator('body').innerText({ timeout: 2000 }).catch(String);
      context.diagnostic(`${last?.page.url()} shows: ${text?.replace(/\s*\n\s*/g, ' | ').slice(0, 3000)}`);
      throw error;
    } finally {
      await Promise.all(tabs.map((tab) => tab.close()));
      await (clusterOptions ? cluster.stop() : cluster.api.deleteAllConnectors());
    }
  });
}
