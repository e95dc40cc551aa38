import type { ComponentChildren } from "preact";
import { useRef, useState } from "preact/hooks";
import { asError } from "../api/http";
import { restrictedUser, session } from "../api/session";
import { Button } from "./Button";
import { showDialog } from "./Dialog";
import { ErrorNotice, Notice } from "./States";
import { toast } from "./Toasts";

/** Something that changes the database, and so runs only after the user has confirmed it. */
export interface Action {
  title: string;
  description?: ComponentChildren;
  /** Named controls, whose values `run` gets. */
  fields?: ComponentChildren;
  /** The text of the confirming button. */
  verb: string;
  danger?: boolean;
  /** Only administrators may run it. Others get an explanation instead of the form. */
  admin?: boolean;
  /** Returns what to tell the user. If it throws, the dialog stays open and shows the error. */
  run: (form: FormData) => Promise<string | undefined>;
}

export function confirm(action: Action, onDone?: () => void): void {
  showDialog(action.title, <ActionForm action={action} onDone={onDone} />);
}

function ActionForm({ action, onDone }: { action: Action; onDone?: () => void }) {
  const element = useRef<HTMLFormElement>(null);
  const [isBusy, setBusy] = useState(false);
  const [error, setError] = useState<Error>();
  const close = () => element.current?.closest("dialog")?.close();
  const denied = action.admin ? restrictedUser(session.value) : undefined;

  const submit = async (form: FormData) => {
    setBusy(true);
    setError(undefined);
    try {
      const message = await action.run(form);
      close();
      if (message) toast(message);
      onDone?.();
    } catch (thrown) {
      // The user may have closed the dialog while the action ran.
      if (element.current?.isConnected) setError(asError(thrown));
      else toast(asError(thrown).message, "bad");
    }
    setBusy(false);
  };

  return (
    <form
      ref={element}
      onSubmit={(event) => {
        event.preventDefault();
        if (!isBusy) void submit(new FormData(event.currentTarget));
      }}
    >
      {action.description && <p>{action.description}</p>}
      {denied !== undefined && (
        <Notice tone="warn">
          Only administrators can do this. You are signed in as <strong>{denied}</strong>.
        </Notice>
      )}
      {denied === undefined && action.fields && <div class="dialog-fields">{action.fields}</div>}
      {error && <ErrorNotice error={error} />}
      <footer>
        {isBusy && <span class="spinner" role="status" aria-label="Working" />}
        <Button onClick={close}>{isBusy ? "Hide" : "Cancel"}</Button>
        <Button type="submit" kind={action.danger ? "danger" : "primary"} disabled={isBusy || denied !== undefined}>
          {action.verb}
        </Button>
      </footer>
    </form>
  );
}
