import { useEffect, useRef, useState } from 'preact/hooks';
import { errorMessage } from '../api/client';
import type { ValidationResponse } from '../api/types';
import { changesBetween, type Draft } from './draft';
import { type StoredConnector, validate } from './requests';

const DELAY_MS = 400;

export interface Validation {
  /** The latest result, which may be for an earlier draft. */
  response: ValidationResponse | undefined;
  /** Why the present draft could not be validated. */
  failure: string | undefined;
  /** Whether the validation of the present draft has ended, with a response or with a failure. */
  isCurrent: boolean;
  retry(): void;
}

interface Outcome {
  draft?: Draft;
  response?: ValidationResponse;
  failure?: string;
}

/**
 * Validates a draft once it has stopped changing. A newer draft cancels the request for an older one. Nothing is sent
 * while `isIncomplete` holds for a setting that has changed since the last request.
 */
export function useValidation(
  connector: StoredConnector | undefined,
  draft: Draft,
  isIncomplete: (name: string) => boolean,
): Validation {
  const [outcome, setOutcome] = useState<Outcome>({});
  const delayMs = useRef(0);
  const sent = useRef(draft);
  const isPaused = changesBetween(sent.current, draft).some(({ name }) => isIncomplete(name));
  const isCurrent = outcome.draft === draft;

  useEffect(() => {
    if (isPaused || isCurrent) return;
    const controller = new AbortController();
    const timer = setTimeout(async () => {
      sent.current = draft;
      const result = await validate(connector, draft, controller.signal).then(
        (response) => ({ response }),
        (error) => ({ failure: errorMessage(error) }),
      );
      if (!controller.signal.aborted) setOutcome(({ response }) => ({ draft, response, ...result }));
    }, delayMs.current);
    delayMs.current = DELAY_MS;
    return () => {
      clearTimeout(timer);
      controller.abort();
    };
  }, [draft, isPaused, isCurrent]);

  return {
    response: outcome.response,
    failure: isCurrent ? outcome.failure : undefined,
    isCurrent,
    retry: () => setOutcome(({ response }) => ({ response })),
  };
}
