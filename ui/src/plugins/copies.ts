// Looks up what the worker says about the sources and targets of database copies.

import type { CopyPlugin } from '../api/types';
import { isCdcSource, isOneOf } from './jobs';

export function findCopyPlugin(plugins: CopyPlugin[], className = ''): CopyPlugin | undefined {
  return plugins.find(({ classes }) => isOneOf(className, classes));
}

export function writesChangeEvents(sources: CopyPlugin[], className = ''): boolean {
  return isCdcSource(className) || findCopyPlugin(sources, className) !== undefined;
}
