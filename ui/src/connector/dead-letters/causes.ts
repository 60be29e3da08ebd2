// Describes why a record became a dead letter.

import type { DeadLetterCause } from '../../api/types';
import { simpleClassName } from '../../format';

/** Returns the message, or the exception's class if the message is withheld. */
export function causeText({ message, exception }: Pick<DeadLetterCause, 'message' | 'exception'>): string {
  return (
    message ?? (exception ? simpleClassName(exception) : 'Not recorded, because the record has no context headers')
  );
}
