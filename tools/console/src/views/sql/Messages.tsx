import { ApiError, type SqlNotice } from "../../api/http";
import { Badge } from "../../ui/Badge";
import type { Outcome } from "./session";

function noticesOf(outcome?: Outcome): SqlNotice[] | undefined {
  if (outcome?.state === "done") return outcome.result.notices;
  return outcome?.state === "failed" && outcome.error instanceof ApiError ? outcome.error.body.notices : undefined;
}

/** The notices and warnings of a run, also of one that failed. */
export function Messages({ outcome }: { outcome?: Outcome }) {
  const notices = noticesOf(outcome);
  if (!notices) return null;
  return (
    <ul class="messages" aria-label="Messages" tabIndex={0}>
      {notices.map(({ severity, message, detail, hint }, at) => (
        <li key={at}>
          <Badge tone={severity === "WARNING" ? "warn" : "neutral"}>{severity}</Badge> {message}
          {detail && <p class="muted">{detail}</p>}
          {hint && <p class="muted">{hint}</p>}
        </li>
      ))}
    </ul>
  );
}
