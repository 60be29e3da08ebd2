import { existsSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import type { Browser } from 'playwright-core';
import { LOOPBACK } from './process';

/** Starts a headless Chromium that makes no requests of its own and resolves no host names. */
export async function launchChromium(): Promise<Browser> {
  const candidates = (process.env.PATH ?? '').split(delimiter).map((directory) => join(directory, 'chromium'));
  const executablePath = process.env.CHROMIUM ?? candidates.find(existsSync);
  if (!executablePath) throw new Error('chromium is not on the PATH; install it, or set CHROMIUM to its path');
  // Loading Playwright takes a while, and unit tests do not need it.
  const { chromium } = await import('playwright-core');
  return chromium.launch({
    executablePath,
    // Playwright's handlers would keep this process running. Chromium exits when this process does.
    handleSIGHUP: false,
    handleSIGINT: false,
    handleSIGTERM: false,
    args: [
      '--disable-background-networking',
      '--disable-component-update',
      '--disable-domain-reliability',
      '--disable-gpu',
      '--disable-quic',
      '--disable-sync',
      '--no-pings',
      '--no-proxy-server',
      `--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE ${LOOPBACK}`,
    ],
  });
}
