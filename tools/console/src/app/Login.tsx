import { useEffect, useRef, useState } from "preact/hooks";
import { ApiError, asError } from "../api/http";
import { signIn } from "../api/login";
import { Button } from "../ui/Button";
import { Field, formText } from "../ui/Fields";
import { ErrorNotice, Notice } from "../ui/States";

/** The page of a node that needs a login. `expired` is the user whose session has just ended. */
export function Login({ expired }: { expired?: string }) {
  const [isBusy, setBusy] = useState(false);
  const [error, setError] = useState<Error>();
  const userInput = useRef<HTMLInputElement>(null);
  const passwordInput = useRef<HTMLInputElement>(null);
  useEffect(() => {
    document.title = "Sign in · distdb";
    (expired === undefined ? userInput : passwordInput).current?.focus();
  }, [expired]);

  const submit = async (form: FormData) => {
    setBusy(true);
    setError(undefined);
    try {
      await signIn(formText(form, "user"), formText(form, "password"));
    } catch (thrown) {
      // A login that got no answer is safe to repeat.
      setError(thrown instanceof ApiError ? new ApiError({ ...thrown.body, effect: undefined }) : asError(thrown));
      passwordInput.current?.select();
    }
    setBusy(false);
  };

  return (
    <main class="login">
      <form
        class="card"
        method="post"
        onSubmit={(event) => {
          event.preventDefault();
          if (!isBusy) void submit(new FormData(event.currentTarget));
        }}
      >
        <h1 class="brand">
          <img src="/assets/icon.svg" alt="" width={26} height={26} />
          Sign in to distdb
        </h1>
        {expired !== undefined && !error && <Notice tone="warn">Your session has ended. Sign in again.</Notice>}
        <Field label="User" hint="The first administrator is distdb.">
          <input
            ref={userInput}
            name="user"
            defaultValue={expired}
            autocomplete="username"
            autocapitalize="none"
            required
          />
        </Field>
        <Field label="Password">
          <input ref={passwordInput} name="password" type="password" autocomplete="current-password" required />
        </Field>
        {error && <ErrorNotice error={error} />}
        <Button type="submit" kind="primary" disabled={isBusy}>
          Sign in
        </Button>
      </form>
    </main>
  );
}
