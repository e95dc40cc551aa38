import type { ComponentChildren } from "preact";
import { ApiError } from "../api/http";
import { restrictedUser, session } from "../api/session";
import type { Resource } from "../lib/resource";
import { Button } from "./Button";
import { Icon } from "./Icon";

export function Loading({ text = "Loading…" }: { text?: string }) {
  return (
    <div class="state" role="status">
      <span class="spinner" />
      {text}
    </div>
  );
}

export function Empty({ title, children }: { title: string; children?: ComponentChildren }) {
  return (
    <div class="state">
      <strong>{title}</strong>
      {children && <p>{children}</p>}
    </div>
  );
}

export function Notice({ tone, children }: { tone: "warn" | "bad"; children: ComponentChildren }) {
  return (
    <div class={`notice ${tone}`} role={tone === "bad" ? "alert" : "status"}>
      <Icon name="warning" />
      <div>{children}</div>
    </div>
  );
}

/** A hint of the server, which puts commands between backticks. */
export function Advice({ text }: { text: string }) {
  return <>{text.split(/`([^`]+)`/).map((part, at) => (at % 2 === 1 ? <code key={at}>{part}</code> : part))}</>;
}

export function ErrorNotice({
  error,
  onRetry,
  children,
}: {
  error: Error;
  onRetry?: () => void;
  children?: ComponentChildren;
}) {
  const body = error instanceof ApiError ? error.body : undefined;
  const denied = body?.code === "42501" ? restrictedUser(session.value) : undefined;
  return (
    <Notice tone="bad">
      <p>
        <strong>{error.message}</strong> {body?.code && <code class="muted">{body.code}</code>}
      </p>
      {body?.detail && <p>{body.detail}</p>}
      {body?.hint && (
        <p>
          <Advice text={body.hint} />
        </p>
      )}
      {denied !== undefined && (
        <p>
          You are signed in as <strong>{denied}</strong>. Ask an administrator for access, or sign in as another user.
        </p>
      )}
      {body?.effect === "unknown" && !onRetry && (
        <p>The request may have been carried out. Check before you repeat it.</p>
      )}
      {children}
      {onRetry && (
        <Button icon="refresh" onClick={onRetry}>
          Try again
        </Button>
      )}
    </Notice>
  );
}

/** Shows a resource's loading and error states. Data from before a failed refresh stays below the error. */
export function Loaded<T>({ resource, children }: { resource: Resource<T>; children: (data: T) => ComponentChildren }) {
  const { data, error, reload } = resource;
  return (
    <>
      {error && <ErrorNotice error={error} onRetry={reload} />}
      {data !== undefined ? children(data) : !error && <Loading />}
    </>
  );
}
