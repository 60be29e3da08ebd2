import { useState } from 'preact/hooks';
import { useAction } from '../api/hooks';
import type { Problem } from '../api/types';
import { serverNow, useCluster } from '../cluster/cluster';
import { Button, Card, HealthBadge, toast } from '../components';
import { formatAge, formatCause, formatDateTime, listNames, plural } from '../format';
import { useSession } from '../session/session';
import { visible } from '../visible';
import { forEachConnector, REQUESTS } from './bulk';
import { actionFor, describeProblem, problemLink } from './problems';

const COLLAPSED_MAX = 5;

function ProblemRow({ problem }: { problem: Problem }) {
  const { can } = useSession();
  const { reload } = useCluster();
  const { connectors, since_ms } = problem;
  const action = actionFor(
    problem,
    connectors.every((name) => can('operate', name)),
  );
  const restart = useAction(async () => {
    await forEachConnector(connectors, (name) => REQUESTS.restartFailed(name, {})).finally(reload);
    toast(`Restarting what has failed in ${listNames(connectors)}.`);
  });
  const cause = visible(formatCause(problem.cause));
  return (
    <li class="problem">
      <HealthBadge health={problem.health} />
      <div>
        <p class="clip">
          <a href={problemLink(problem)} title={cause}>
            {cause}
          </a>
        </p>
        <p class="clip">{visible(describeProblem(problem, serverNow()))}</p>
      </div>
      <span class="num muted" title={since_ms === undefined ? undefined : `Since ${formatDateTime(since_ms)}`}>
        {since_ms !== undefined && `for ${formatAge(since_ms, serverNow())}`}
      </span>
      {action.href ? (
        <Button small href={action.href}>
          {action.label}
        </Button>
      ) : (
        <Button small write busy={restart.busy} onClick={() => restart.run()}>
          {action.label}
        </Button>
      )}
    </li>
  );
}

export function ProblemList({ problems }: { problems: Problem[] }) {
  const [expanded, setExpanded] = useState(false);
  const affected = problems.reduce((sum, problem) => sum + problem.connectors.length, 0);
  const footer = problems.length > COLLAPSED_MAX && (
    <button type="button" class="link" aria-expanded={expanded} onClick={() => setExpanded(!expanded)}>
      {expanded ? 'Show fewer' : `Show all ${plural(problems.length, 'cause')}`}
    </button>
  );
  return (
    <Card
      title="Needs attention"
      subtitle={`${plural(affected, 'connector')}, ${plural(problems.length, 'cause')}`}
      footer={footer}
    >
      <ul>
        {problems.slice(0, expanded ? undefined : COLLAPSED_MAX).map((problem) => (
          <ProblemRow key={problem.connectors[0]} problem={problem} />
        ))}
      </ul>
    </Card>
  );
}
