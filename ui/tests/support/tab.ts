import assert from 'node:assert/strict';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import type { BrowserContext, BrowserContextOptions, Page } from 'playwright-core';
import { assertAccessible } from './axe';
import type { Cluster } from './cluster';
import { sharedBrowser } from './shared';
import { authorization, type User } from './users';
import { TIMEOUT_MS } from './wait';

export const DESKTOP = { width: 1440, height: 900 };
export const PHONE = { width: 390, height: 844 };

export interface TabOptions extends BrowserContextOptions {
  /** Whose credentials the browser adds to every request. The default is `ops`; `null` leaves signing in to the page. */
  user?: User | null;
}

/** A page in its own browser profile. It records console errors, policy violations and requests to other hosts. */
export class Tab {
  private readonly problems: string[] = [];
  private readonly allowed: RegExp[] = [];

  private constructor(
    readonly page: Page,
    readonly cluster: Cluster,
  ) {}

  static async create(cluster: Cluster, { user = 'ops', ...options }: TabOptions = {}): Promise<Tab> {
    const context = await (await sharedBrowser()).newContext({
      viewport: DESKTOP,
      locale: 'en-US',
      timezoneId: 'UTC',
      reducedMotion: 'reduce',
      ...(user && cluster.hasRoles && { extraHTTPHeaders: { Authorization: authorization(user) } }),
      ...options,
    });
    context.setDefaultTimeout(TIMEOUT_MS);
    const tab = new Tab(await context.newPage(), cluster);
    await tab.watch(context);
    return tab;
  }

  /** Goes to a route such as `#/workers`. Only the first call loads the page. */
  async open(fragment = ''): Promise<void> {
    await this.page.goto(this.cluster.pageUrl + fragment);
  }

  /** Permits responses with these statuses, each of which Chromium logs as an error. */
  allowStatus(...statuses: number[]): void {
    this.allow(new RegExp(`^console: Failed to load resource: .* status of (${statuses.join('|')}) `));
  }

  /** Permits the problems that match, such as `request to http://127.0.0.1:1234/`. */
  allow(pattern: RegExp): void {
    this.allowed.push(pattern);
  }

  assertAccessible(): Promise<void> {
    return assertAccessible(this.page);
  }

  /** Returns a function that gives the bodies of all requests and responses from now on. */
  recordTraffic(): () => Promise<string> {
    const bodies: (string | Promise<string>)[] = [];
    this.page.on('request', (request) => bodies.push(request.postData() ?? ''));
    this.page.on('requestfinished', (request) => {
      // The body is gone if the tab has been closed meanwhile.
      bodies.push(
        request
          .response()
          .then(async (response) => (await response?.text()) ?? '')
          .catch(() => ''),
      );
    });
    return async () => (await Promise.all(bodies)).join('\n');
  }

  unexpectedProblems(): string[] {
    return this.problems.filter((problem) => !this.allowed.some((pattern) => pattern.test(problem)));
  }

  /** Saves a screenshot in the directory `UI_SCREENSHOTS`. Does nothing without that variable. */
  async screenshot(name: string): Promise<void> {
    const directory = process.env.UI_SCREENSHOTS;
    if (!directory) return;
    mkdirSync(directory, { recursive: true });
    await this.page.screenshot({ path: join(directory, `${name.replace(/\W+/g, '-')}.png`), fullPage: true });
  }

  /** Fails if the page is wider than the window. */
  async assertFitsWidth(): Promise<void> {
    const overflow = await this.page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
    assert.ok(overflow <= 0, `${this.page.url()} is ${overflow} px wider than the window`);
  }

  close(): Promise<void> {
    return this.page.context().close();
  }

  private async watch(context: BrowserContext): Promise<void> {
    const { origin } = new URL(this.cluster.pageUrl);
    context.on('console', (message) => {
      if (message.type() === 'error') this.problems.push(`console: ${message.text()} at ${message.location().url}`);
    });
    context.on('weberror', (error) => this.problems.push(`exception: ${error.error().stack}`));
    context.on('request', (request) => {
      if (new URL(request.url()).origin !== origin) this.problems.push(`request to ${request.url()}`);
    });
    await context.addInitScript(() => {
      addEventListener('securitypolicyviolation', (event) => {
        console.error(`violation of ${event.violatedDirective} by ${event.blockedURI}`);
      });
    });
  }
}
