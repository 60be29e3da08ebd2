// Suggests the topics of a sink, and finds the sources that write to them.

import type { ConnectorSummary, CopyPlugins } from '../api/types';
import { writesChangeEvents } from '../plugins/copies';
import { matcher } from '../search';
import { type Draft, splitList } from './draft';

/** The number of topics that a row of the overview has at most. */
const ROW_TOPICS_MAX = 10;

/** Limits the requests of one form in a large cluster. */
const SOURCES_MAX = 20;

const sourcesOf = (rows: readonly ConnectorSummary[]) => rows.filter((row) => row.type === 'source');

export function writtenTopics(rows: readonly ConnectorSummary[]): string[] {
  return sourcesOf(rows).flatMap((row) => row.topics);
}

/** Returns the names of the sources that may write to more topics than their rows list. */
export function sourcesWithMoreTopics(rows: readonly ConnectorSummary[]): string[] {
  const full = sourcesOf(rows).filter((row) => row.topics.length >= ROW_TOPICS_MAX);
  return full.slice(0, SOURCES_MAX).map((row) => row.name);
}

export function cdcSources(rows: readonly ConnectorSummary[], copies: CopyPlugins): ConnectorSummary[] {
  const capturing = sourcesOf(rows).filter((row) => writesChangeEvents(copies.sources, row.class));
  return capturing.slice(0, SOURCES_MAX);
}

/** A sink's `topics` and `topics.regex`. */
export interface Subscription {
  topics: string[];
  pattern?: string;
}

export function isSubscribed({ topics, pattern }: Subscription, topic: string): boolean {
  try {
    return pattern ? new RegExp(`^(?:${pattern})$`).test(topic) : topics.includes(topic);
  } catch {
    // The pattern is incomplete, or uses syntax that only Java has.
    return false;
  }
}

function topicPrefix(source: Draft): string | undefined {
  return source.get('topic.prefix')?.concat(source.get('topic.delimiter') ?? '.');
}

/** Returns the `topics.regex` for the present and future tables of a CDC source. */
export function allTablesPattern(source: Draft): string | undefined {
  // A table's topic has two more parts, unlike the topic for transactions.
  const pattern = topicPrefix(source)?.concat('*', source.get('topic.delimiter') ?? '.', '*');
  return pattern?.replaceAll('.', '\\.').replaceAll('*', '.+');
}

/** Returns whether a sink names tables of this CDC source. Their topics need not exist yet. */
export function readsTablesOf(source: Draft, { topics, pattern = '' }: Subscription): boolean {
  const prefix = topicPrefix(source);
  const names = [...topics, pattern.replace(/[\\^[\]]/g, '')];
  return prefix !== undefined && names.some((name) => name.startsWith(prefix));
}

/** Returns a source that has written to the topics, or else the CDC sources, whose tables may still be empty. */
export function possibleWriters(
  rows: readonly ConnectorSummary[],
  subscription: Subscription,
  copies: CopyPlugins,
): ConnectorSummary[] {
  if (subscription.topics.length === 0 && !subscription.pattern) return [];

  const known = sourcesOf(rows).find((row) => row.topics.some((topic) => isSubscribed(subscription, topic)));
  return known ? [known] : cdcSources(rows, copies);
}

export interface TopicChoice {
  topic: string;
  /** The value of `topics` with this choice. */
  value: string;
}

/**
 * Returns the topics that could complete or extend the list in `text`. `written` are those of sources. The `others`
 * include internal topics, so they are offered only to complete a name.
 */
export function topicChoices(text: string, written: string[], others: string[]): TopicChoice[] {
  const chosen = splitList(text);
  const unchosen = (topics: string[]) => [...new Set(topics)].filter((topic) => !chosen.includes(topic)).sort();
  const all = [...written, ...others];
  const last = text.split(',').at(-1)?.trim() ?? '';

  const matches = matcher(last);
  const completions = last === '' || all.includes(last) ? [] : unchosen(all).filter((topic) => matches(topic));
  const [kept, offered] = completions.length > 0 ? [chosen.slice(0, -1), completions] : [chosen, unchosen(written)];
  return offered.map((topic) => ({ topic, value: [...kept, topic].join(',') }));
}
